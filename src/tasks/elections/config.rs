//! Settings of an election that control its scripts. `config/leader.rs` parses them from the configuration files.

use crate::election::VotingRules;
use crate::model::Text;
use crate::tasks::checks::{Check, CheckMethod};
use crate::tasks::floating::AddressConfig;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Configuration of an election on this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionConfig {
    /// Name of the election and of its tag.
    pub name: Text,
    /// Script that runs when this member becomes the leader, and then once per `interval` while it leads.
    pub start: Text,
    /// Script that undoes `start`.
    pub stop: Text,
    pub interval: Duration,
    pub address: Option<Arc<AddressConfig>>,
    /// Name of the health check of the leader's service.
    pub check: Option<Text>,
    pub if_check_fails: IfCheckFails,
    /// Whether this member only votes, and never becomes the leader.
    pub is_witness: bool,
    pub rules: VotingRules,
}

impl ElectionConfig {
    /// Returns a warning if the election's health check refers to one of the election's floating addresses. Such a
    /// check tests the current leader instead of this host. Once no host has the address, the check can never pass
    /// again.
    pub(crate) fn find_circular_check(&self, checks: &[Check]) -> Option<String> {
        let check = checks.iter().find(|check| Some(&check.name) == self.check.as_ref())?;
        let text = match check.methods().next()? {
            CheckMethod::Script(script) => script.to_lossy(),
            CheckMethod::Network(endpoint) => endpoint.server.host.as_str().into(),
        };
        let ip =
            self.address.as_ref()?.addresses.iter().map(|it| it.ip).find(|ip| names_address(&text, *ip))?;
        Some(format!(
            "its check '{}' names the floating address {ip}, so it can fail on all hosts when the leader fails; check \
             localhost instead",
            check.name
        ))
    }
}

fn names_address(text: &str, ip: IpAddr) -> bool {
    let separator = if ip.is_ipv4() { '.' } else { ':' };
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != separator).any(|word| word.parse() == Ok(ip))
}

/// What this member does when the election's health check fails. Configured by the setting `last_resort`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfCheckFails {
    Withdraw,
    /// The member may still lead, but only if no member with a passing check is available.
    LeadAsLastResort,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_address_counts_as_named() {
        for (text, ip, is_named) in [
            ("10.0.0.10", "10.0.0.10", true),
            ("curl -f http://10.0.0.10:8080/", "10.0.0.10", true),
            ("curl -f 'http://[FD00:0::10]:80/'", "fd00::10", true),
            ("fe80::10%eth0", "fe80::10", true),
            ("ping 10.0.0.100 && ping 110.0.0.10", "10.0.0.10", false),
            ("ping fd00::100", "fd00::10", false),
        ] {
            assert_eq!(names_address(text, ip.parse().unwrap()), is_named, "{text}");
        }
    }
}
