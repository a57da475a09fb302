//! Decides whether this agent is still waiting for its first join. If so, the CLI and the library warn that a request,
//! such as a query, reaches only the local host.

/// Facts that show whether a member still has to find its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstJoin {
    /// Whether this agent has seen another member since it started.
    pub(crate) has_joined: bool,
    /// Whether the settings name a seed other than the member itself, or turn on multicast DNS.
    pub(crate) expects_peers: bool,
    /// Whether the member lists failed members. Before the first join, these come from its snapshot.
    pub(crate) lists_failed_members: bool,
}

impl FirstJoin {
    /// Returns whether the first join is expected but has not happened yet. Always false for a standalone agent.
    pub(crate) fn is_pending(self) -> bool {
        !self.has_joined && (self.expects_peers || self.lists_failed_members)
    }

    /// Returns a warning if this agent has not joined its cluster yet. `request` names the operation, such as "query".
    pub(crate) fn warning(self, request: &str) -> Option<String> {
        self.is_pending().then(|| {
            format!("this agent has not joined its cluster yet, so the {request} reaches only this host")
        })
    }
}
