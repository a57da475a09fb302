//! Creates the stamps and the clocks of a cluster that an insider can send.

use super::{Choices, Liar};
use serf::messaging::events::cluster_clocks::MAX_AGE;
use serf::model::{
    Accuracy, ClockReading, ClusterAttachment, ClusterId, ClusterTime, ClusterView, MAX_CLUSTER_CLOCKS,
    MAX_MAIN_CLOCKS, Stamp,
};
use std::time::Duration;

/// Ids that are invented again and again, so that members can learn them first and get stamps with them later.
const RECURRING_IDS: [u64; 3] = [1, 2, (1 << 48) - 1];
/// Differences from a known time or from a limit.
const OFFSETS: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_micros(1),
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(365 * 86_400),
];

impl<C: Choices> Liar<'_, C> {
    /// Returns a stamp of a known or of an invented clock.
    pub(crate) fn stamp(&mut self) -> Stamp {
        let scene = self.scene;
        let known = self.one_of(&scene.clocks);
        let cluster = known.filter(|_| self.coin()).map_or_else(|| self.invented_id(), |clock| clock.cluster);
        Stamp { cluster, time: self.cluster_time(known.map(|clock| clock.time).unwrap_or_default()) }
    }

    /// Returns any attachment with up to the maximum number of clocks, which may have the same id.
    pub(crate) fn cluster_view(&mut self) -> ClusterView {
        let attachment = self.pick(&[
            ClusterAttachment::Alone,
            ClusterAttachment::Undated,
            ClusterAttachment::Resumed,
            ClusterAttachment::Connected,
        ]);
        let num_clocks = self.pick(&[0, 1, 1, 1, 2, 2, MAX_MAIN_CLOCKS + 1, MAX_CLUSTER_CLOCKS]);
        ClusterView { attachment, clocks: (0..num_clocks).map(|_| self.clock_reading()).collect() }
    }

    fn clock_reading(&mut self) -> ClockReading {
        let Stamp { cluster, time } = self.stamp();
        let accuracy = self.pick(&[Accuracy::Running, Accuracy::Resumed, Accuracy::Borrowed]);
        ClockReading {
            cluster,
            time,
            joined: self.cluster_time(time),
            linked: self.cluster_time(time),
            accuracy,
        }
    }

    fn invented_id(&mut self) -> ClusterId {
        let number = if self.coin() { self.pick(&RECURRING_IDS) } else { (self.word() >> 16).max(1) };
        ClusterId::new(number).expect("a number with 48 bits")
    }

    /// Returns a time near `known`, zero, the maximum age of a clock, or the maximum of the type.
    fn cluster_time(&mut self, known: ClusterTime) -> ClusterTime {
        let base = self.pick(&[known, known, known, ClusterTime::ZERO, MAX_AGE, ClusterTime::MAX]);
        let offset = self.pick(&OFFSETS);
        if self.coin() { base.plus(offset) } else { base.minus(offset) }
    }
}
