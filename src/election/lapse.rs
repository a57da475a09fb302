//! Records *lapses*. In a lapse, the leader briefly loses its floating address by accident, and adds it again before
//! any other member takes over.

use crate::model::{Moment, format_duration};
use std::fmt::{self, Display};
use std::time::Duration;

/// Time window for counting how often the leader has lost its address. [`FREQUENT_LAPSES`] losses within this window
/// are reported as a problem.
const CONCERN_TIME: Duration = Duration::from_secs(600);
const FREQUENT_LAPSES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lapse {
    /// Earliest time at which the address may have vanished.
    pub at: Moment,
    /// Time from `at` until the address was added again.
    pub length: Duration,
    pub cause: LapseCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LapseCause {
    /// The agent, or one of its threads, did not run in time.
    Stall,
    LateVotes,
    /// The address vanished before the end of its lifetime.
    OtherProgram,
}

impl LapseCause {
    /// Returns the machine-readable name of the cause.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LapseCause::Stall => "stall",
            LapseCause::LateVotes => "late-votes",
            LapseCause::OtherProgram => "other-program",
        }
    }
}

impl Display for LapseCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LapseCause::Stall => "the agent stood still",
            LapseCause::LateVotes => "the votes were late",
            LapseCause::OtherProgram => "another program removed it",
        })
    }
}

impl Display for Lapse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = u32::try_from(self.length.as_millis().div_ceil(100)).unwrap_or(u32::MAX);
        let length = format_duration(Duration::from_millis(100) * tenths.max(1));
        write!(f, "the address was gone for up to {length}, because {}", self.cause)
    }
}

/// Returns why the leader last lost its floating address, if such losses have recently been frequent enough to report.
/// `lapses` is ordered oldest first.
pub(crate) fn cause_of_frequent_lapses(lapses: &[Lapse], now: Moment) -> Option<LapseCause> {
    let num_recent = lapses.iter().filter(|lapse| now < lapse.at + CONCERN_TIME).count();
    lapses.last().filter(|_| num_recent >= FREQUENT_LAPSES).map(|lapse| lapse.cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::{MS, S};

    #[test]
    fn three_lapses_in_ten_minutes_are_frequent() {
        let lapse = |(second, cause)| Lapse { at: Moment::ZERO + S(second), length: MS(201), cause };
        let lapses =
            [(0, LapseCause::Stall), (100, LapseCause::Stall), (500, LapseCause::LateVotes)].map(lapse);
        let cause_at = |lapses, second| cause_of_frequent_lapses(lapses, Moment::ZERO + S(second));
        assert_eq!(cause_at(&lapses[..2], 100), None);
        assert_eq!(cause_at(&lapses, 599), Some(LapseCause::LateVotes));
        assert_eq!(cause_at(&lapses, 600), None);
        assert_eq!(
            lapses[0].to_string(),
            "the address was gone for up to 300ms, because the agent stood still"
        );
    }
}
