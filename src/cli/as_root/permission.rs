//! Decides who may call, without I/O.

use super::protocol::SOCKET;
use crate::config::Exposure;
use crate::system::service::CONFIG_FOLDER;

/// Facts about a caller other than root. `None` means that a fact is unknown.
#[derive(Clone, Copy)]
pub(super) struct CallerFacts {
    pub(super) user: Option<u32>,
    /// Owner of the socket, whom only root can change.
    pub(super) agent_user: Option<u32>,
    /// Exposure according to the files in `/etc/serf`, which the caller cannot forge.
    pub(super) configured: Option<Exposure>,
    /// Exposure that the agent has passed to the calling script. It covers the flags of the agent, and files that have
    /// changed since its start.
    pub(super) reported: Option<Exposure>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallerRefusal {
    #[error("Only root and the agent's user, who owns {SOCKET}, may call. Use sudo.")]
    OtherUser,
    #[error(
        "The files in {CONFIG_FOLDER} leave the agent open to other hosts without a key. Run 'sudo serf init', or \
         require a key in these files, and protect rpc_addr ('serf help security')."
    )]
    OpenFiles,
    #[error(
        "The running agent is open to other hosts without a key. Check the flags of its service, and restart it."
    )]
    OpenAgent,
    #[error(
        "The files in {CONFIG_FOLDER} are invalid, so the agent may be open to other hosts. Run 'sudo serf agent \
         -check-config -config-dir={CONFIG_FOLDER}'."
    )]
    UnknownExposure,
}

pub(super) fn check_caller(facts: CallerFacts) -> Result<(), CallerRefusal> {
    if facts.user.is_none() || facts.user != facts.agent_user {
        return Err(CallerRefusal::OtherUser);
    }
    match (facts.configured, facts.reported) {
        (Some(Exposure::Open), _) => Err(CallerRefusal::OpenFiles),
        (_, Some(Exposure::Open)) => Err(CallerRefusal::OpenAgent),
        (None, None) => Err(CallerRefusal::UnknownExposure),
        // One source is enough, so that a mistake in a file does not disable the `stop` script of a running agent.
        (Some(Exposure::Closed), _) | (_, Some(Exposure::Closed)) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Exposure::{Closed, Open};

    const ALLOWED: CallerFacts =
        CallerFacts { user: Some(7), agent_user: Some(7), configured: Some(Closed), reported: Some(Closed) };

    #[test]
    fn other_and_unknown_users_are_refused() {
        for (user, agent_user) in [(Some(8), Some(7)), (None, Some(7)), (Some(7), None), (None, None)] {
            assert_eq!(
                check_caller(CallerFacts { user, agent_user, ..ALLOWED }),
                Err(CallerRefusal::OtherUser)
            );
        }
    }

    #[test]
    fn one_source_has_to_report_a_closed_agent_and_none_an_open_one() {
        let values = [None, Some(Open), Some(Closed)];
        for sources in values.into_iter().flat_map(|first| values.map(|second| [first, second])) {
            let result =
                check_caller(CallerFacts { configured: sources[0], reported: sources[1], ..ALLOWED });
            let is_closed = sources.contains(&Some(Closed)) && !sources.contains(&Some(Open));
            assert_eq!(result.is_ok(), is_closed, "{sources:?}");
        }
    }
}
