//! Configuration of a health check.

use crate::model::{Instance, Instances, ResultTag, Text, port_tag_name};
use crate::tasks::endpoint::Endpoint;
use std::time::Duration;

/// Method by which a health check tests its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckMethod {
    /// Command that is passed to the shell.
    Script(Text),
    Network(Endpoint),
}

/// Test of one instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckInstance {
    /// Port of the instance. `None` for the only instance of a check without `ports`.
    pub port: Option<u16>,
    pub method: CheckMethod,
}

impl CheckInstance {
    /// Returns the only instance of a script check without `ports`.
    pub fn from_script(script: Text) -> CheckInstance {
        CheckInstance { port: None, method: CheckMethod::Script(script) }
    }
}

/// Test that runs at an interval, and publishes its result as a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// Key of the tag with the result.
    pub name: Text,
    /// Instances in the order of `ports`. There is at least one. The following settings apply to each by itself.
    pub instances: Vec<CheckInstance>,
    pub interval: Duration,
    /// Maximum time for one attempt.
    pub timeout: Duration,
    /// Number of consecutive failed runs after which the state changes to `warning` or `critical`.
    pub failures: u32,
    /// Number of consecutive successful runs after which the state changes to `passing`.
    pub successes: u32,
}

impl Check {
    pub(crate) fn methods(&self) -> impl Iterator<Item = &CheckMethod> {
        self.instances.iter().map(|instance| &instance.method)
    }

    pub(crate) fn runs_script(&self) -> bool {
        self.methods().any(|method| matches!(method, CheckMethod::Script(_)))
    }

    /// Returns the tag `NAME_port` with a mark before each port, or `None` for a check without `ports`.
    pub(crate) fn longest_port_tag(&self) -> Option<(Text, Text)> {
        let ports = self.instances.iter().filter_map(|instance| instance.port);
        let failing: Instances = ports.map(|port| Instance { port, is_failing: true }).collect();
        (!failing.is_empty()).then(|| (port_tag_name(&self.name), failing.to_string().into()))
    }

    /// Returns the tags that the check publishes, with their longest values.
    pub(crate) fn longest_tags(&self) -> impl Iterator<Item = (Text, Text)> {
        let result = (self.name.clone(), ResultTag::LONGEST_OF_CHECK.as_str().into());
        std::iter::once(result).chain(self.longest_port_tag())
    }
}
