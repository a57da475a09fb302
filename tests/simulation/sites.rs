//! Sites with steady distances between them. A distance is part of the setup and no fault, so it suspends no law.

use fastrand::Rng;
use serf::membership::{Config, Profile};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Longest round trip that the manual promises for the default settings.
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);

/// Locations of all addresses. By default, they are at one site.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sites {
    /// Round trip for each pair of sites. The lower number comes first.
    round_trips: BTreeMap<(usize, usize), Duration>,
    /// Site of each address, in the order in which the world hands them out. The list repeats for further addresses.
    homes: Vec<usize>,
}

impl Sites {
    /// Creates sites that all have the same distance from each other. `homes` has the site of each address.
    pub(crate) fn equidistant(homes: &[usize], round_trip: Duration) -> Sites {
        Sites::new(homes.to_vec(), || round_trip)
    }

    /// Creates one site for each host, all on a straight line. `positions` has their round trips from its beginning.
    pub(crate) fn in_line(positions: &[Duration]) -> Sites {
        let mut sites = Sites::equidistant(&Vec::from_iter(0..positions.len()), Duration::ZERO);
        for ((lower, higher), round_trip) in &mut sites.round_trips {
            *round_trip = positions[*lower].abs_diff(positions[*higher]);
        }
        sites
    }

    /// Creates three sites with the round trips 0–1, 0–2 and 1–2. `homes` has the site of each address.
    pub(crate) fn triangle(homes: &[usize], round_trips: [Duration; 3]) -> Sites {
        let round_trips = [(0, 1), (0, 2), (1, 2)].into_iter().zip(round_trips).collect();
        Sites { round_trips, homes: homes.to_vec() }
    }

    /// Draws two or three sites for an odd seed. Even seeds have one site, and so has the profile `local`.
    ///
    /// The distances are independent of each other. As in the Internet, a detour can be faster than the direct way.
    pub(crate) fn from_seed(seed: u64, config: &Config) -> Sites {
        if seed.is_multiple_of(2) || config.profile == Profile::Local {
            return Sites::default();
        }
        let mut rng = Rng::with_seed(seed ^ 0x517e_517e);
        let count = rng.usize(2..=3);
        let homes = (0..32).map(|_| rng.usize(..count)).collect();
        Sites::new(
            homes,
            || if rng.u8(..3) == 0 { MAX_ROUND_TRIP } else { MAX_ROUND_TRIP.mul_f64(rng.f64()) },
        )
    }

    fn new(homes: Vec<usize>, mut round_trip: impl FnMut() -> Duration) -> Sites {
        let last = homes.iter().copied().max().unwrap_or(0);
        let pairs = (0..=last).flat_map(|higher| (0..higher).map(move |lower| (lower, higher)));
        Sites { round_trips: pairs.map(|pair| (pair, round_trip())).collect(), homes }
    }

    pub(crate) fn round_trip(&self, a: SocketAddr, b: SocketAddr) -> Duration {
        let a = self.home(a);
        let b = self.home(b);
        self.round_trips.get(&(a.min(b), a.max(b))).copied().unwrap_or_default()
    }

    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.round_trips.values().copied().max().unwrap_or_default()
    }

    fn home(&self, addr: SocketAddr) -> usize {
        let IpAddr::V4(ip) = addr.ip() else { return 0 };
        let number = usize::from(ip.octets()[3].wrapping_sub(1));
        number.checked_rem(self.homes.len()).map_or(0, |at| self.homes[at])
    }
}
