//! Whether an event can come from a host outside the cluster.

/// Whether only hosts of the cluster can send events to an agent. A handler may use `serf as-root` only if its event
/// has arrived at a protected agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// The agent requires a key, and other hosts cannot use its RPC without permission.
    Protected,
    #[default]
    Unprotected,
}
