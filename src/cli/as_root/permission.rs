//! Decides who may call, without I/O.
//!
//! What counts is the state of the agents that run. The files count only if none runs, because a running agent does not
//! change when they are saved. Nothing that the caller sends counts.

use super::protocol::SOCKET;
use crate::config::Exposure;
use crate::system::service::CONFIG_FOLDER;

pub(super) struct RunningAgent {
    pub(super) pid: u32,
    /// `None` if the agent does not show its exposure.
    pub(super) exposure: Option<Exposure>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallerRefusal {
    #[error("Only root and the agent's user, who owns {SOCKET}, may call. Use sudo.")]
    OtherUser,
    #[error(
        "The running agent (process {0}) is open to other hosts or users without a key. Run 'sudo serf init', or require a key, \
         protect rpc_addr ('serf help security'), and restart the agent."
    )]
    OpenAgent(u32),
    #[error(
        "The running agent (process {0}) does not show whether it is open to other hosts. Releases before 1.3.0 cannot \
         do that. Restart the agent."
    )]
    UnknownAgent(u32),
    #[error(
        "No agent runs, and the files in {CONFIG_FOLDER} leave the agent open to other hosts or users without a key. Run 'sudo \
         serf init', or require a key in these files, and protect rpc_addr ('serf help security')."
    )]
    OpenFiles,
    #[error(
        "No agent runs, and the files in {CONFIG_FOLDER} are invalid. Run 'sudo serf agent -check-config \
         -config-dir={CONFIG_FOLDER}'."
    )]
    InvalidFiles,
}

/// Checks the agents of the caller. `read_files` returns the exposure according to the files, if they are valid.
pub(super) fn check_exposure(
    agents: &[RunningAgent],
    read_files: impl FnOnce() -> Option<Exposure>,
) -> Result<(), CallerRefusal> {
    if agents.is_empty() {
        return match read_files() {
            Some(Exposure::Closed) => Ok(()),
            Some(Exposure::Open) => Err(CallerRefusal::OpenFiles),
            None => Err(CallerRefusal::InvalidFiles),
        };
    }
    agents.iter().try_for_each(|agent| match agent.exposure {
        Some(Exposure::Closed) => Ok(()),
        Some(Exposure::Open) => Err(CallerRefusal::OpenAgent(agent.pid)),
        None => Err(CallerRefusal::UnknownAgent(agent.pid)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Exposure::{Closed, Open};

    #[test]
    fn all_running_agents_have_to_be_closed_and_the_files_count_only_without_one() {
        let values = [None, Some(Open), Some(Closed)];
        for files in values {
            assert_eq!(check_exposure(&[], || files).is_ok(), files == Some(Closed));
            for pair in values.into_iter().flat_map(|first| values.map(|second| [first, second])) {
                let agents = pair.map(|exposure| RunningAgent { pid: 7, exposure });
                assert_eq!(check_exposure(&agents, || files).is_ok(), pair == [Some(Closed); 2], "{pair:?}");
            }
        }
    }
}
