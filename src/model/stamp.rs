//! Timestamps (*stamps*) of user events. Many hosts have no reliable wall clock, so timestamps come from a cluster
//! clock, which measures the age of the cluster. `messaging/events/cluster_clocks.rs` has the rules for these clocks.

use std::num::NonZeroU64;
use std::time::Duration;

const ID_BYTES: usize = 6;
const TIME_BYTES: usize = 7;

/// Random id of a cluster's clock, with 48 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(NonZeroU64);

impl ClusterId {
    const MAX: u64 = (1 << (8 * ID_BYTES)) - 1;

    /// Returns `None` if the number is 0 or has more than 48 bits.
    pub fn new(number: u64) -> Option<ClusterId> {
        NonZeroU64::new(number).filter(|_| number <= ClusterId::MAX).map(ClusterId)
    }

    pub fn random(rng: &mut fastrand::Rng) -> ClusterId {
        ClusterId(NonZeroU64::MIN.saturating_add(rng.u64(..ClusterId::MAX)))
    }

    pub fn number(self) -> u64 {
        self.0.get()
    }
}

/// Time on a cluster's clock, in microseconds since the cluster was founded. Its 56 bits are enough for 2,283 years.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterTime(u64);

impl ClusterTime {
    pub const ZERO: ClusterTime = ClusterTime(0);
    pub const MAX: ClusterTime = ClusterTime((1 << (8 * TIME_BYTES)) - 1);

    /// Creates a time from microseconds. Saturates at [`ClusterTime::MAX`].
    pub const fn from_micros(micros: u64) -> ClusterTime {
        if micros > ClusterTime::MAX.0 { ClusterTime::MAX } else { ClusterTime(micros) }
    }

    pub fn as_micros(self) -> u64 {
        self.0
    }

    /// Returns a later time. Saturates at [`ClusterTime::MAX`].
    pub fn plus(self, duration: Duration) -> ClusterTime {
        ClusterTime::from_micros(self.0.saturating_add(whole_micros(duration)))
    }

    /// Returns an earlier time. Saturates at zero.
    pub fn minus(self, duration: Duration) -> ClusterTime {
        ClusterTime(self.0.saturating_sub(whole_micros(duration)))
    }

    /// Returns the duration from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: ClusterTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    fn to_bytes(self) -> [u8; TIME_BYTES] {
        let [low @ .., _] = self.0.to_le_bytes();
        low
    }
}

fn whole_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Decodes a little-endian number of up to eight bytes.
fn read_number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Timestamp of a user event: the cluster in which the event was sent, and the time on that cluster's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub cluster: ClusterId,
    pub time: ClusterTime,
}

impl Stamp {
    /// Size of an encoded stamp, in bytes. It is the same in all wire formats, and does not grow with the age of the
    /// cluster.
    pub const BYTES: usize = ID_BYTES + TIME_BYTES;

    pub fn to_bytes(self) -> [u8; Stamp::BYTES] {
        let mut bytes = [0; Stamp::BYTES];
        let (id, time) = bytes.split_at_mut(ID_BYTES);
        id.copy_from_slice(&self.cluster.number().to_le_bytes()[..ID_BYTES]);
        time.copy_from_slice(&self.time.to_bytes());
        bytes
    }

    /// Returns `None` if the length is wrong or the id is 0.
    pub fn from_bytes(bytes: &[u8]) -> Option<Stamp> {
        let bytes: &[u8; Stamp::BYTES] = bytes.try_into().ok()?;
        let (id, time) = bytes.split_at(ID_BYTES);
        Some(Stamp { cluster: ClusterId::new(read_number(id))?, time: ClusterTime(read_number(time)) })
    }
}

/// Reliability of a member's reading of a clock. The numbers are the encoding in messages and snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accuracy {
    /// The clock has run without interruption on some member since it was started, so its time is exact.
    Running = 0,
    /// The member has restarted and resumed the clock from its last stored time, so the clock may be behind. The
    /// recorded time at which the member joined is still exact.
    Resumed = 1,
    /// The member has copied the clock from another member, whose clock may be behind after a restart. Both the current
    /// time and this member's join time may therefore be too early.
    Borrowed = 2,
}

impl Accuracy {
    /// All values, indexed by their encoding.
    const ALL: [Accuracy; 3] = [Accuracy::Running, Accuracy::Resumed, Accuracy::Borrowed];
}

/// A member's copy of a cluster clock, which provides the timestamps of user events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    pub cluster: ClusterId,
    pub time: ClusterTime,
    /// Time at which the member joined the cluster.
    pub joined: ClusterTime,
    /// Time at which the member's cluster merged with the cluster that started this clock. Zero if the member's own
    /// cluster started the clock. A member that was down during the merge has to learn this time later, so all members
    /// store it, even those that joined after the merge.
    pub linked: ClusterTime,
    pub accuracy: Accuracy,
}

impl ClockReading {
    pub const BYTES: usize = Stamp::BYTES + 2 * TIME_BYTES + 1;

    pub fn append_to(self, out: &mut Vec<u8>) {
        out.extend(Stamp { cluster: self.cluster, time: self.time }.to_bytes());
        out.extend(self.joined.to_bytes());
        out.extend(self.linked.to_bytes());
        out.push(self.accuracy as u8);
    }

    /// Returns `None` if the bytes are not a valid reading.
    pub fn from_bytes(bytes: &[u8]) -> Option<ClockReading> {
        let [bytes @ .., accuracy]: &[u8; ClockReading::BYTES] = bytes.try_into().ok()?;
        let (stamp, marks) = bytes.split_at(Stamp::BYTES);
        let (joined, linked) = marks.split_at(TIME_BYTES);
        let Stamp { cluster, time } = Stamp::from_bytes(stamp)?;
        Some(ClockReading {
            cluster,
            time,
            joined: ClusterTime(read_number(joined)),
            linked: ClusterTime(read_number(linked)),
            accuracy: *Accuracy::ALL.get(usize::from(*accuracy))?,
        })
    }
}

/// Maximum number of clocks for event timestamps in one cluster. A cluster starts with one clock. It gains more when it
/// merges with another cluster, or when a restarted member sends an event before it has rejoined.
///
/// Each stored event may refer to a different clock. The limit therefore equals the number of events that a member
/// keeps regardless of their age.
pub const MAX_CLUSTER_CLOCKS: usize = 512;
/// Maximum number of *main clocks*, which are the clocks that identify a cluster. Main clocks are always stored in the
/// snapshot and sent in syncs. Any other clock is sent only while a stored event has a timestamp from it.
pub const MAX_MAIN_CLOCKS: usize = 8;

/// How certain a member is about which cluster it belongs to, in ascending order. When members of two different
/// clusters meet, the less certain member switches to the other member's cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterAttachment {
    /// The member has never synced with another member.
    Alone,
    /// The member belongs to a cluster, but has no clock for event timestamps in common with the other members. This
    /// happens if all agents that it has met lack support for timestamps, or if a release without that support wrote
    /// its snapshot.
    Undated,
    /// The member has restored its clocks from its snapshot, and has not compared them with another member yet. The
    /// host may have been moved to another cluster while it was down.
    Resumed,
    /// The member has compared its clocks with another member since its start.
    Connected,
}

/// Clocks of a member's cluster, as the member reports them in a sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    pub attachment: ClusterAttachment,
    /// Readings of the member's cluster clocks, at most [`MAX_CLUSTER_CLOCKS`].
    pub clocks: Vec<ClockReading>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_has_one_size_for_all_ids_and_times() {
        let ten_years = ClusterTime::ZERO.plus(Duration::from_secs(10 * 366 * 86_400));
        for time in [ClusterTime::ZERO, ten_years, ClusterTime::MAX] {
            for number in [1, 0x0102_0304_0506, ClusterId::MAX] {
                let stamp = Stamp { cluster: ClusterId::new(number).unwrap(), time };
                assert_eq!(Stamp::from_bytes(&stamp.to_bytes()), Some(stamp));
            }
        }
        assert_eq!(ten_years.since(ClusterTime::ZERO).as_secs(), 10 * 366 * 86_400);
    }

    #[test]
    fn invalid_stamps_are_refused() {
        assert_eq!(Stamp::from_bytes(&[0; Stamp::BYTES]), None);
        assert_eq!(Stamp::from_bytes(&[1; Stamp::BYTES - 1]), None);
        assert_eq!(Stamp::from_bytes(&[1; Stamp::BYTES + 1]), None);
        assert_eq!(ClusterId::new(ClusterId::MAX + 1), None);
    }

    #[test]
    fn time_saturates() {
        assert_eq!(ClusterTime::MAX.plus(Duration::MAX), ClusterTime::MAX);
        assert_eq!(ClusterTime::from_micros(5).minus(Duration::MAX), ClusterTime::ZERO);
    }
}
