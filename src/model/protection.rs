//! Whether an event can come from a host outside the cluster.

/// Whether hosts outside the cluster are prevented from sending events to an agent. A handler may use `serf as-root`
/// only for events that arrived while this protection was in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protection {
    /// The agent requires an encryption key, and other hosts cannot use its RPC interface without authorization.
    Protected,
    #[default]
    Unprotected,
}
