//! The kinds of findings about a configuration, and which entrance refuses which of them. This module does no I/O.

use crate::config::{AgentConfig, IgnoredText, sanitize_message};
use crate::model::{NodeName, Problem};
use std::fmt::Display;
use std::net::IpAddr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FindingKind {
    /// The agent cannot use a setting, or the content of a file.
    Invalid,
    /// A file or a folder does not exist, or a host name cannot be resolved.
    MissingInput,
    /// The user of the service lacks the permission for a file.
    NoAccess,
    /// The agent would listen at a floating address, which only a running agent can get.
    FloatingListener,
    /// This host lacks an address, an interface, a free port or a syslog daemon, and the agent would exit.
    Obstacle,
    /// This host lacks an address or an interface, and the agent would wait for it.
    AwaitedAddress,
    /// This host lacks an address or an interface, and the running agent is cut off too. A restart then loses nothing,
    /// and the service starts when the network returns.
    LostNetwork,
    /// A reload would end a floating address, an election or a check, or lose a setting, probably because of a typing
    /// error.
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
    /// Returns the running member that has an address.
    pub(crate) find_member_at: &'a dyn Fn(IpAddr) -> Option<NodeName>,
}

/// Occasion on which a configuration is examined.
#[derive(Clone, Copy)]
pub(crate) enum Entrance<'a> {
    /// `serf agent -check-config`, whose files may be meant for another host.
    CheckConfig,
    Reload(RunningConfig<'a>),
    /// `serf init`, if it stops no agent.
    Init,
    /// `serf init`, before it stops an agent.
    InitWithRestart,
    /// A script or `serf leader -allow-addresses`, before it stops an agent.
    Restart,
    /// A restart by a unit of systemd that may give the agent other flags, files or rights than the check has.
    UncertainRestart,
    /// The start by an init script, which is not repeated if the agent exits.
    Start,
    /// The start by OpenRC, which is repeated until the host has all that the agent needs.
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

    /// Returns whether the examining process has the user and the working folder of the agent.
    pub(super) fn has_rights_of_agent(self) -> bool {
        !matches!(self, Entrance::CheckConfig | Entrance::Init | Entrance::InitWithRestart)
    }

    pub(super) fn running_config(self) -> Option<RunningConfig<'a>> {
        if let Entrance::Reload(running) = self { Some(running) } else { None }
    }
}

/// Findings about a configuration at one entrance.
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
        // While a starting agent waits for its address, the boot can also bring its files.
        let will_wait = matches!(self.entrance, Entrance::Start)
            && self.list.iter().any(|(kind, _)| *kind == FindingKind::AwaitedAddress);
        let may_come = will_wait && matches!(kind, FindingKind::MissingInput | FindingKind::NoAccess);
        self.entrance.refuses(kind) && !may_come
    }

    /// Returns the first finding that the entrance refuses as an error.
    pub(crate) fn check_is_accepted(&self) -> Result<(), Problem> {
        let refused = self.list.iter().find(|(kind, _)| self.is_refused(*kind));
        refused.map_or(Ok(()), |(_, problem)| Err(problem.clone()))
    }

    /// Returns a line for each finding that the entrance accepts.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let accepted = self.list.iter().filter(|(kind, _)| !self.is_refused(*kind));
        let describe = |(kind, problem): &(FindingKind, Problem)| {
            let effect =
                if kind.prevents_start() { "an agent could not start on this host now: " } else { "" };
            format!("Warning: {effect}{}", sanitize_message(&problem.to_string()))
        };
        accepted.map(describe).collect()
    }

    /// Returns whether an agent would not start, even after a lost network has returned.
    pub(crate) fn prevent_start(&self) -> bool {
        self.list.iter().any(|(kind, _)| Entrance::Restart.refuses(*kind))
    }
}
