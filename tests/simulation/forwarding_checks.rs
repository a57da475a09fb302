//! Check of tree broadcast: a process forwards each event and query at most once to the same member on a ring, and
//! only to a limited number of members.

use serf::wire::decode_datagram;
use serf::wire::message::{DisseminationMessage, Message};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

/// Maximum number of receivers of a forwarded broadcast. A member divides its range into eight parts. In each part, up
/// to three suspected members receive copies in addition to the responsible member. In small clusters, the origin
/// sends the broadcast directly to up to 16 members.
pub(crate) const MAX_RECEIVERS: usize = 8 * (1 + 3);

/// A violated limit. `broadcast` is the hash of the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForwardingViolation {
    /// The broadcast was sent to the same member again.
    SentAgain { broadcast: u64, ring: u8, to: SocketAddr },
    /// The broadcast was sent to too many members.
    TooManyReceivers { broadcast: u64, ring: u8 },
}

impl fmt::Display for ForwardingViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Receivers of each broadcast that a process has forwarded, by ring and hash.
#[derive(Debug, Default)]
pub(crate) struct ForwardingLog(BTreeMap<(u8, u64), BTreeMap<SocketAddr, usize>>);

impl ForwardingLog {
    /// Records a sent datagram, and checks the limits. `members` returns the number of members that have used the
    /// destination address.
    pub(crate) fn note(
        &mut self,
        datagram: &[u8],
        to: SocketAddr,
        members: impl Fn() -> usize,
    ) -> Result<(), ForwardingViolation> {
        let mut on = None;
        let mut said = Vec::new();
        // Encrypted datagrams cannot be decoded. Encryption comes after this check.
        let _ = decode_datagram(datagram, None, |message, bytes| match message {
            Message::Dissemination(DisseminationMessage::Forward(forward)) => on = Some(forward.ring),
            Message::Serf(_) => {
                let mut hasher = DefaultHasher::new();
                bytes.hash(&mut hasher);
                said.push(hasher.finish());
            }
            _ => {}
        });
        let Some(ring) = on else { return Ok(()) };
        said.into_iter().try_for_each(|broadcast| self.forward(ring, broadcast, to, members()))
    }

    /// Returns the maximum number of members to which a single broadcast was forwarded on one ring.
    pub(crate) fn most(&self) -> usize {
        self.0.values().map(BTreeMap::len).max().unwrap_or(0)
    }

    fn forward(
        &mut self,
        ring: u8,
        broadcast: u64,
        to: SocketAddr,
        members: usize,
    ) -> Result<(), ForwardingViolation> {
        let receivers = self.0.entry((ring, broadcast)).or_default();
        let times = receivers.entry(to).or_default();
        *times += 1;
        if *times > members {
            return Err(ForwardingViolation::SentAgain { broadcast, ring, to });
        }
        if receivers.len() > MAX_RECEIVERS {
            return Err(ForwardingViolation::TooManyReceivers { broadcast, ring });
        }
        Ok(())
    }
}

#[test]
fn repeated_and_excessive_forwarding_is_detected() {
    let addr = |n: usize| SocketAddr::from(([10, 0, 0, n as u8], 7946));
    let mut forwards = ForwardingLog::default();
    assert_eq!(forwards.forward(0, 7, addr(1), 1), Ok(()));
    assert_eq!(forwards.forward(1, 7, addr(1), 1), Ok(()), "another ring");
    assert_eq!(forwards.forward(0, 8, addr(1), 1), Ok(()), "other broadcast");
    assert_eq!(forwards.forward(0, 7, addr(1), 2), Ok(()), "another member at its address");
    assert_eq!(
        forwards.forward(0, 7, addr(1), 2),
        Err(ForwardingViolation::SentAgain { broadcast: 7, ring: 0, to: addr(1) })
    );
    let many = (2..=MAX_RECEIVERS + 1).try_for_each(|n| forwards.forward(0, 7, addr(n), 1));
    assert_eq!(many, Err(ForwardingViolation::TooManyReceivers { broadcast: 7, ring: 0 }));
    assert_eq!(forwards.most(), MAX_RECEIVERS + 1);
}
