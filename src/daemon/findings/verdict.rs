//! The kinds of configuration problems (findings), and which of them are errors for each operation, such as a reload or
//! a restart. This module does no I/O.

use crate::config::{AgentConfig, IgnoredText, sanitize_message};
use crate::model::{NodeName, Problem};
use std::fmt::Display;
use std::net::IpAddr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FindingKind {
    /// A setting or the content of a file is invalid.
    Invalid,
    /// A file or a folder does not exist, or a host name cannot be resolved.
    MissingInput,
    /// The service's user lacks permission to access a file.
    NoAccess,
    /// A listener is configured on a floating address. The agent could not start, because the host gets that address
    /// only while the agent is running.
    FloatingListener,
    /// This host lacks an address, an interface, a free port or a syslog daemon, and the agent would exit.
    Obstacle,
    /// A configured IP address or interface does not exist on this host, and the agent would wait for it to appear
    /// instead of exiting.
    AwaitedAddress,
    /// The host has lost the address or interface that the running agent uses. A new agent could not start either, but
    /// a restart is still allowed: the running agent is already offline, and the service will start once the network is
    /// back.
    LostNetwork,
    /// A reload would drop a floating address, an election, a check or a setting, probably because of a typo.
    LossOfService,
    /// The agent would start, but perhaps not work as intended.
    Remark,
}

impl FindingKind {
    fn prevents_start(self) -> bool {
        !matches!(self, FindingKind::LossOfService | FindingKind::Remark)
    }
}

/// Configuration that a reload would replace.
#[derive(Clone, Copy)]
pub(crate) struct RunningConfig<'a> {
    pub(crate) config: &'a AgentConfig,
    pub(crate) ignored_texts: &'a [IgnoredText],
    /// Returns the name of the active member that has the given IP address, if any.
    pub(crate) find_member_at: &'a dyn Fn(IpAddr) -> Option<NodeName>,
}

/// The operation for which a configuration is validated. It determines which findings are errors.
#[derive(Clone, Copy)]
pub(crate) enum Entrance<'a> {
    /// `serf agent -check-config`, whose files may be meant for another host.
    CheckConfig,
    Reload(RunningConfig<'a>),
    /// `serf init`, when it does not need to stop a running agent.
    Init,
    /// `serf init`, when it is about to stop the running agent.
    InitWithRestart,
    /// A script or `serf leader -allow-addresses` is about to restart the running agent.
    Restart,
    /// A restart through systemd, where the unit file may give the agent different flags, files or privileges than the
    /// validating process has. A file or port that is unavailable to this process may then be available to the agent.
    /// Only invalid settings and invalid file contents are therefore errors.
    UncertainRestart,
    /// A start from an init script, which does not restart the agent if it exits.
    Start,
    /// A start under OpenRC, which keeps restarting the agent until the host has everything that the agent needs.
    SupervisedStart,
}

impl<'a> Entrance<'a> {
    pub(crate) fn refuses(self, kind: FindingKind) -> bool {
        use FindingKind::*;
        match self {
            Entrance::CheckConfig => matches!(kind, Invalid | MissingInput | NoAccess | FloatingListener),
            Entrance::Reload(_) => matches!(kind, FloatingListener | LossOfService),
            Entrance::Init => kind == NoAccess,
            Entrance::InitWithRestart => kind.prevents_start(),
            Entrance::Restart => kind.prevents_start() && kind != LostNetwork,
            Entrance::Start => kind.prevents_start() && kind != AwaitedAddress,
            Entrance::UncertainRestart | Entrance::SupervisedStart => kind == Invalid,
        }
    }

    /// Returns whether the validation runs as the agent's user and in the agent's working directory.
    pub(super) fn has_rights_of_agent(self) -> bool {
        !matches!(self, Entrance::CheckConfig | Entrance::Init | Entrance::InitWithRestart)
    }

    pub(super) fn running_config(self) -> Option<RunningConfig<'a>> {
        if let Entrance::Reload(running) = self { Some(running) } else { None }
    }
}

/// Problems that were found in a configuration, and the operation for which it was validated.
pub(crate) struct Findings<'a> {
    pub(super) entrance: Entrance<'a>,
    list: Vec<(FindingKind, Problem)>,
}

impl<'a> Findings<'a> {
    pub(crate) fn new(entrance: Entrance<'a>) -> Findings<'a> {
        Findings { entrance, list: Vec::new() }
    }

    pub(crate) fn add(&mut self, kind: FindingKind, problem: Problem) {
        self.list.push((kind, problem));
    }

    pub(super) fn add_error<T>(&mut self, kind: FindingKind, result: Result<T, impl Display>) {
        if let Err(why) = result {
            self.add(kind, Problem::new(why));
        }
    }

    fn is_refused(&self, kind: FindingKind) -> bool {
        // If the agent is going to wait for a missing IP address (`wait_for_address`), the host is probably still
        // booting. Files that are missing or inaccessible now may appear during that wait, so they are not errors.
        let will_wait = matches!(self.entrance, Entrance::Start)
            && self.list.iter().any(|(kind, _)| *kind == FindingKind::AwaitedAddress);
        let may_come = will_wait && matches!(kind, FindingKind::MissingInput | FindingKind::NoAccess);
        self.entrance.refuses(kind) && !may_come
    }

    /// Fails with the first finding that is an error for this operation.
    pub(crate) fn check_is_accepted(&self) -> Result<(), Problem> {
        let refused = self.list.iter().find(|(kind, _)| self.is_refused(*kind));
        refused.map_or(Ok(()), |(_, problem)| Err(problem.clone()))
    }

    /// Returns a warning line for each finding that is not an error for this operation.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let accepted = self.list.iter().filter(|(kind, _)| !self.is_refused(*kind));
        let describe = |(kind, problem): &(FindingKind, Problem)| {
            let effect =
                if kind.prevents_start() { "an agent could not start on this host now: " } else { "" };
            format!("Warning: {effect}{}", sanitize_message(&problem.to_string()))
        };
        accepted.map(describe).collect()
    }

    /// Returns whether any finding would prevent an agent from starting. `LostNetwork` is ignored: it is a network
    /// outage, not a fault in the configuration.
    pub(crate) fn prevent_start(&self) -> bool {
        self.list.iter().any(|(kind, _)| Entrance::Restart.refuses(*kind))
    }
}
