//! The pool of a load balancer on a simulated host, and the event handlers that keep it. The styles are those of public
//! configurations for HashiCorp's agent.

use serf::membership::Members;
use serf::messaging::event_filter::EventFilter;
use serf::model::{Member, MemberEventKind, MemberEvents, ResultTag, Status, Text};
use serf::tasks::{EventScript, ScriptId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Tag of the members that belong into a pool. Its value is their version, or `drained`.
pub(crate) const WEB_TAG: &str = "web";

/// Lines of a pool, by the name or the address under which the scripts store them.
pub(crate) type Lines = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// A script for joins and one for departures, with a line for each name.
    ByName,
    /// The same with a line for each address.
    ByAddress,
    /// A script for joins and updates that follows the tags, and one for departures.
    ByTags,
    /// A single script for all member events, which also follows the tags.
    Dispatch,
    /// A single script that reads the list of members.
    Rebuild,
    /// Two scripts: the first writes a draft from the list of members, and the second activates the draft.
    TwoSteps,
}

impl Style {
    pub(crate) const ALL: [Style; 6] =
        [Style::ByName, Style::ByAddress, Style::ByTags, Style::Dispatch, Style::Rebuild, Style::TwoSteps];
    /// Styles that follow the tags, and can therefore notice a drain.
    pub(crate) const FOR_DRAINS: [Style; 4] =
        [Style::ByTags, Style::Dispatch, Style::Rebuild, Style::TwoSteps];

    /// Returns the key and the line of a member, or `None` if it is no web server.
    fn line(self, member: &Member) -> Option<(String, String)> {
        let Member { name, addr, .. } = member;
        let version = member.meta.tags().value(WEB_TAG)?.to_string();
        Some(match self {
            Style::ByName => (name.to_string(), addr.to_string()),
            Style::ByAddress => (addr.to_string(), name.to_string()),
            Style::ByTags | Style::Dispatch | Style::Rebuild | Style::TwoSteps => {
                (name.to_string(), format!("{addr} {version}"))
            }
        })
    }

    /// Returns the pool of those members that are alive and in service.
    pub(crate) fn lines(self, members: impl IntoIterator<Item = Member>) -> Lines {
        let serving =
            members.into_iter().filter(|member| member.status == Status::Alive && !is_drained(member));
        serving.filter_map(|member| self.line(&member)).collect()
    }
}

fn is_drained(member: &Member) -> bool {
    member.meta.tags().value(WEB_TAG).and_then(ResultTag::parse) == Some(ResultTag::Drained)
}

#[derive(Debug)]
enum Write {
    Pool(Lines),
    Draft(Lines),
}

/// Files of a balancer. Each script reads them when it starts, and writes them when it ends. They have no lock, so
/// scripts that overlap lose each other's changes.
#[derive(Debug)]
pub(crate) struct Pool {
    pub style: Style,
    /// Maximum run time of the scripts that keep the pool.
    max_script_time: Duration,
    max_alert_time: Duration,
    /// Whether the handler for alerts is listed before the others, or after them.
    pub is_alert_first: bool,
    pub lines: Lines,
    draft: Lines,
    writes: Vec<(ScriptId, Write)>,
}

impl Pool {
    pub(crate) fn new(style: Style, max_script_time: Duration, max_alert_time: Duration) -> Pool {
        Pool {
            style,
            max_script_time,
            max_alert_time,
            is_alert_first: true,
            lines: Lines::new(),
            draft: Lines::new(),
            writes: Vec::new(),
        }
    }

    /// Returns the handlers of the style, and one for alerts, which only takes time.
    pub(crate) fn handlers(&self) -> Vec<EventScript> {
        use MemberEventKind::{Failed, Join, Leave, Update};
        let handler = |kinds: &[MemberEventKind], script: &str| EventScript {
            filters: kinds.iter().copied().map(EventFilter::Member).collect(),
            script: script.into(),
        };
        let changes = &[Join, Leave, Failed, Update];
        let mut handlers = match self.style {
            Style::ByName | Style::ByAddress => {
                vec![handler(&[Join], "edit"), handler(&[Leave, Failed], "edit")]
            }
            Style::ByTags => vec![handler(&[Join, Update], "edit"), handler(&[Leave, Failed], "edit")],
            Style::Dispatch => vec![handler(changes, "edit")],
            Style::Rebuild => vec![handler(changes, "rebuild")],
            Style::TwoSteps => vec![handler(changes, "draft"), handler(changes, "activate")],
        };
        let at = if self.is_alert_first { 0 } else { handlers.len() };
        handlers.insert(at, handler(&[Leave, Failed, Update], "alert"));
        handlers
    }

    pub(crate) fn max_run_time(&self, command: &Text) -> Duration {
        if *command == "alert" { self.max_alert_time } else { self.max_script_time }
    }

    pub(crate) fn start_script(
        &mut self,
        id: &ScriptId,
        command: &Text,
        events: &MemberEvents,
        table: &Members,
    ) {
        let write = match command.as_bytes() {
            b"edit" => Write::Pool(self.edited_lines(events)),
            b"rebuild" => Write::Pool(self.style.lines(table.members())),
            b"draft" => Write::Draft(self.style.lines(table.members())),
            b"activate" => Write::Pool(self.draft.clone()),
            _ => return,
        };
        self.writes.push((id.clone(), write));
    }

    fn edited_lines(&self, events: &MemberEvents) -> Lines {
        let mut lines = self.lines.clone();
        for member in &events.members {
            let Some((key, line)) = self.style.line(member) else { continue };
            if events.kind.is_departure() || is_drained(member) {
                lines.remove(&key);
            } else {
                lines.insert(key, line);
            }
        }
        lines
    }

    pub(crate) fn end_script(&mut self, id: &ScriptId) {
        for (_, write) in self.writes.extract_if(.., |(running, _)| running == id) {
            match write {
                Write::Pool(lines) => self.lines = lines,
                Write::Draft(lines) => self.draft = lines,
            }
        }
    }
}
