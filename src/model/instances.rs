//! The instances of a service on one member, and which of them are in service.
//!
//! The check `web` publishes its result in the tag `web`. The tag `web_port` lists the ports of its instances, with `!`
//! before each port that fails or has no result yet: `8001,!8002`. A check with `ports` publishes that tag too, and
//! otherwise a user can set it.

use super::member::Status;
use super::result_tag::{CheckState, ResultTag};
use super::text::Text;
use std::collections::BTreeMap;
use std::fmt;

/// Maximum number of instances of one service on one member.
pub(crate) const MAX_INSTANCES: usize = 32;

/// Tag with the port of a member. It also counts for each service that has no tag for its own ports.
pub(crate) const DEFAULT_PORT_TAG: &[u8] = b"port";

const FAILURE_MARK: char = '!';

/// Returns the name of the tag with the ports of a check or an election.
pub(crate) fn port_tag_name(service: &Text) -> Text {
    [service.as_bytes(), b"_port"].concat().into()
}

/// Parses a port number from 1 to 65535.
pub(crate) fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    pub(crate) port: u16,
    pub(crate) is_failing: bool,
}

/// Instances of one service on one member, ordered by port. `Display` writes the value of the tag `NAME_port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Instances(Vec<Instance>);

impl Instances {
    /// Reads the instances of a service from the tags of a member.
    ///
    /// An invalid tag `NAME_port` gives no instances. The tag `port` does not replace it, because another service may
    /// be listening there.
    pub(crate) fn from_tags(tags: &BTreeMap<Text, Text>, service: &Text) -> Instances {
        if let Some(list) = tags.get(&port_tag_name(service)) {
            return Instances::parse(list).unwrap_or_default();
        }
        let port = tags.get(DEFAULT_PORT_TAG).and_then(|port| parse_port(&port.to_lossy()));
        port.into_iter().map(|port| Instance { port, is_failing: false }).collect()
    }

    /// Parses the value of a tag `NAME_port`. Returns `None` if any part of it is invalid, or a port is repeated.
    pub(crate) fn parse(list: &Text) -> Option<Instances> {
        let mut instances = Instances::default();
        for word in list.to_lossy().split(',') {
            let port = parse_port(word.trim_prefix(FAILURE_MARK))?;
            let is_new = instances.insert(Instance { port, is_failing: word.starts_with(FAILURE_MARK) });
            if !is_new || instances.0.len() > MAX_INSTANCES {
                return None;
            }
        }
        Some(instances)
    }

    /// Adds an instance, unless its port is listed already. Returns whether it was added.
    fn insert(&mut self, instance: Instance) -> bool {
        let Err(at) = self.0.binary_search_by_key(&instance.port, |known| known.port) else { return false };
        self.0.insert(at, instance);
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the marks from the ports that have none in `other`.
    pub(crate) fn unmark_as_in(&mut self, other: &Instances) {
        for instance in &mut self.0 {
            instance.is_failing &= !other.0.contains(&Instance { is_failing: false, ..*instance });
        }
    }

    pub(crate) fn all_ports(&self) -> Vec<u16> {
        self.select_ports(|_| true)
    }

    pub(crate) fn failing_ports(&self) -> Vec<u16> {
        self.select_ports(|instance| instance.is_failing)
    }

    /// Returns the ports without a mark. Whether they are in service is decided by [`Availability::of_service`].
    pub(crate) fn unmarked_ports(&self) -> Vec<u16> {
        self.select_ports(|instance| !instance.is_failing)
    }

    fn select_ports(&self, is_wanted: fn(&Instance) -> bool) -> Vec<u16> {
        self.0.iter().filter(|instance| is_wanted(instance)).map(|instance| instance.port).collect()
    }
}

impl FromIterator<Instance> for Instances {
    fn from_iter<I: IntoIterator<Item = Instance>>(all: I) -> Instances {
        let mut instances = Instances::default();
        for instance in all {
            instances.insert(instance);
        }
        instances
    }
}

impl fmt::Display for Instances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Instance { port, is_failing }) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str(",")?;
            }
            if *is_failing {
                write!(f, "{FAILURE_MARK}")?;
            }
            write!(f, "{port}")?;
        }
        Ok(())
    }
}

/// Whether clients may use a service on a member, and at which ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    OutOfService,
    /// The check passes, but the member publishes no valid port for it.
    WithoutPort,
    /// Ports of the instances that are in service, in ascending order. There is at least one.
    AtPorts(Vec<u16>),
}

impl Availability {
    /// Decides which instances are in service: those without a mark, if the member is alive and the check is `passing`.
    ///
    /// With `warning`, the same holds only if another port has a mark. Otherwise the warning comes from the script of a
    /// check without `ports`, and concerns the whole service.
    pub(crate) fn of_service(status: Status, tags: &BTreeMap<Text, Text>, service: &Text) -> Availability {
        let result = tags.get(service).and_then(ResultTag::parse).filter(|_| status == Status::Alive);
        let Some(ResultTag::Check(state)) = result else { return Availability::OutOfService };
        let instances = Instances::from_tags(tags, service);
        let is_usable = match state {
            CheckState::Passing => true,
            CheckState::Warning => !instances.failing_ports().is_empty(),
            CheckState::Critical => false,
        };
        let ports = instances.unmarked_ports();
        if is_usable && instances.is_empty() {
            Availability::WithoutPort
        } else if is_usable && !ports.is_empty() {
            Availability::AtPorts(ports)
        } else {
            Availability::OutOfService
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{AtPorts, OutOfService, WithoutPort};
    use super::*;
    use crate::model::Tags;

    fn availability(status: Status, tags: &str) -> Availability {
        Availability::of_service(status, &Tags::from_pairs(tags.split(' ')).unwrap().0, &"web".into())
    }

    #[test]
    fn instance_is_in_service_by_the_status_the_result_and_the_marks() {
        for (tags, expected) in [
            ("web=passing web_port=8002,8001 port=80", AtPorts(vec![8001, 8002])),
            ("web=passing port=80", AtPorts(vec![80])),
            ("web=passing", WithoutPort),
            ("web=passing port=80,81", WithoutPort),
            ("web=passing web_port=!8001", OutOfService),
            ("web=warning web_port=8001,!8002", AtPorts(vec![8001])),
            ("web=warning web_port=8001,8002", OutOfService),
            ("web=warning web_port=!8001,!8002", OutOfService),
            ("web=warning", OutOfService),
            ("web=critical web_port=8001,!8002", OutOfService),
            ("web=drained web_port=8001,!8002", OutOfService),
            ("web=maintenance web_port=8001", OutOfService),
            ("web=active web_port=8001", OutOfService),
            ("web_port=8001", OutOfService),
        ] {
            assert_eq!(availability(Status::Alive, tags), expected, "{tags}");
            for status in [Status::Leaving, Status::Left, Status::Failed] {
                assert_eq!(availability(status, tags), OutOfService, "{status}: {tags}");
            }
        }
    }

    #[test]
    fn list_with_any_mistake_gives_no_port() {
        let ports = |count: usize| (1..=count).map(|port| port.to_string()).collect::<Vec<_>>().join(",");
        assert_eq!(Instances::parse(&ports(MAX_INSTANCES).into()).unwrap().to_string(), ports(MAX_INSTANCES));
        let too_long = ports(MAX_INSTANCES + 1);
        for list in ["", "0", "80,", ",80", "80,80", "80,!80", "!!80", "80,65536", "80;81", "80\n", &too_long]
        {
            let tags = format!("web=passing web_port={list} port=22");
            assert_eq!(availability(Status::Alive, &tags), WithoutPort, "{list:?}");
        }
    }
}
