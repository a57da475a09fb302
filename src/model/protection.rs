//! Whether an event can come from a host outside the cluster.

/// Whether an agent is protected, which means that only hosts of the cluster can send it events. A handler may use
/// `serf as-root` only if the agent was protected when the event arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// The agent requires an encryption key, and other hosts cannot use its RPC interface without authorization.
    Protected,
    #[default]
    Unprotected,
}
