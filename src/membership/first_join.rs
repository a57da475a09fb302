//! The rule by which the commands and the library warn of a request that cannot reach the cluster yet.

/// Facts that show whether a member still has to find its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstJoin {
    /// Whether the member has met another member since its start.
    pub(crate) has_joined: bool,
    /// Whether the settings name a seed other than the member itself, or turn on multicast DNS.
    pub(crate) expects_peers: bool,
    /// Whether the member lists failed members. Before the first join, these come from its snapshot.
    pub(crate) lists_failed_members: bool,
}

impl FirstJoin {
    /// Returns whether the join is still to come. A member that is meant to be alone has none to wait for.
    pub(crate) fn is_pending(self) -> bool {
        !self.has_joined && (self.expects_peers || self.lists_failed_members)
    }

    /// Returns the warning for a request such as "query", if the join is still to come.
    pub(crate) fn warning(self, request: &str) -> Option<String> {
        self.is_pending().then(|| {
            format!("this agent has not joined its cluster yet, so the {request} reaches only this host")
        })
    }
}
