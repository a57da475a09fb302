//! Whether an event can come from a host outside the cluster.

/// Protection of an agent, and of the events that it receives. Only protected handlers may use `serf as-root`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// The agent requires a key, and other hosts cannot use its RPC without permission.
    Protected,
    #[default]
    Unprotected,
}
