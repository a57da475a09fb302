//! Vivaldi network coordinates. Each measured round-trip time moves the coordinate of this agent slightly, as if the
//! members were connected by springs whose rest lengths are the round-trip times.
//!
//! The constants and extensions are those of Serf: a height for the access link (Dabek et al., §5.4), an adjustment for
//! latencies that no Euclidean space can represent (Lee et al., "On Suitability of Euclidean Embedding for Host-Based
//! Network Coordinate Systems", ToN 2010), a median filter for outliers, and gravity against drift (Ledlie et al.,
//! "Network Coordinates in the Wild", §3 and §5).

use crate::model::{Coordinate, DIMENSIONS, MAX_ERROR, MIN_HEIGHT, Point, Problem, problem};
use fastrand::Rng;
use std::time::Duration;

/// Maximum round-trip time that is accepted (Serf's `maxRTT`).
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_secs(10);

/// Maximum influence of one measurement on the error estimate and on the position (Serf's `VivaldiCE` and `VivaldiCC`).
const ERROR_GAIN: f64 = 0.25;
const POSITION_GAIN: f64 = 0.25;
/// Number of samples over which the adjustment term is averaged (Serf's `AdjustmentWindowSize`).
const ADJUSTMENT_WINDOW: usize = 20;
/// Number of round-trip times per member in the median filter (Serf's `LatencyFilterSize`).
const LATENCY_WINDOW: usize = 3;
/// Constant for the force of gravity, in seconds (Serf's `GravityRho`). Higher values mean a weaker force.
const GRAVITY_RHO: f64 = 150.0;
/// Maximum ratio of an estimated distance to the measured round-trip time. It limits how far a member with a wrong
/// coordinate can move the coordinates of others. Serf has no such limit, so one malicious member in twenty can distort
/// all estimates by seconds. Estimates between honest members rarely exceed this ratio, and they still converge.
const MAX_DISCREPANCY: f64 = 10.0;
/// Smallest distance and round-trip time that are treated as different from zero, in seconds.
const ZERO_THRESHOLD: f64 = 1.0e-6;

/// The most recent round-trip times to one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrips {
    seconds: [f64; LATENCY_WINDOW],
    observed: usize,
}

impl RoundTrips {
    /// Replaces the oldest round-trip time by a new one, and returns the median.
    fn record_and_get_median(&mut self, seconds: f64) -> f64 {
        self.seconds[self.observed % LATENCY_WINDOW] = seconds;
        self.observed += 1;
        let mut known = self.seconds;
        let known = &mut known[..self.observed.min(LATENCY_WINDOW)];
        known.sort_by(f64::total_cmp);
        known[known.len() / 2]
    }
}

/// Network coordinate of this agent, and the state needed to update it.
#[derive(Clone, Debug)]
pub(super) struct Vivaldi<const D: usize = DIMENSIONS> {
    coordinate: Coordinate<D>,
    /// Measured minus estimated round-trip time for each of the most recent samples, in seconds.
    differences: [f64; ADJUSTMENT_WINDOW],
    observed: usize,
    resets: u64,
}

impl<const D: usize> Default for Vivaldi<D> {
    fn default() -> Self {
        Vivaldi {
            coordinate: Coordinate::origin(),
            differences: [0.0; ADJUSTMENT_WINDOW],
            observed: 0,
            resets: 0,
        }
    }
}

impl<const D: usize> Vivaldi<D> {
    pub(super) fn coordinate(&self) -> &Coordinate<D> {
        &self.coordinate
    }

    /// Returns how often the coordinate left the valid range and was reset to the origin.
    pub(super) fn num_resets(&self) -> u64 {
        self.resets
    }

    /// Updates the coordinate after a round trip to a member with the coordinate `other`. In case of an error, the
    /// coordinate does not change.
    pub(super) fn observe_round_trip(
        &mut self,
        other: &Coordinate<D>,
        round_trip: Duration,
        round_trips: &mut RoundTrips,
        rng: &mut Rng,
    ) -> Result<(), Problem> {
        if round_trip > MAX_ROUND_TRIP {
            return Err(problem!("a round trip of {:.1} s is implausible", round_trip.as_secs_f64()));
        }
        let seconds = round_trips.record_and_get_median(round_trip.as_secs_f64());
        let mut point: Point<D> = *self.coordinate;
        point.update_vivaldi(other, seconds, rng);

        // Use the distance without adjustments, because the new adjustment must not depend on the previous ones.
        let difference = seconds - clamp_distance(point.raw_distance_secs(other), seconds);
        self.differences[self.observed % ADJUSTMENT_WINDOW] = difference;
        self.observed = (self.observed + 1) % ADJUSTMENT_WINDOW;
        // Apply only half of the average difference, because the other member adjusts its coordinate by the other half.
        point.adjustment = self.differences.iter().sum::<f64>() / (2 * ADJUSTMENT_WINDOW) as f64;

        point.update_gravity(rng);
        self.coordinate = point.into_coordinate().unwrap_or_else(|| {
            self.resets += 1;
            self.differences = [0.0; ADJUSTMENT_WINDOW];
            Coordinate::origin()
        });
        Ok(())
    }
}

impl<const D: usize> Point<D> {
    /// Returns the coordinate if it is in the valid range.
    fn into_coordinate(self) -> Option<Coordinate<D>> {
        Coordinate::new(self.position, self.error, self.adjustment, self.height).ok()
    }

    /// Moves the point as if a spring connected it to the other member. The point moves further if its own error is
    /// large compared to the error of the other member.
    fn update_vivaldi(&mut self, other: &Coordinate<D>, round_trip: f64, rng: &mut Rng) {
        let round_trip = round_trip.max(ZERO_THRESHOLD);
        let estimate = clamp_distance(self.distance_secs(other), round_trip);
        let relative_error = (estimate - round_trip).abs() / round_trip;
        let weight = self.error / (self.error + other.error).max(ZERO_THRESHOLD);
        let share = ERROR_GAIN * weight;
        self.error = (share * relative_error + (1.0 - share) * self.error).min(MAX_ERROR);
        self.apply_force(POSITION_GAIN * weight * (round_trip - estimate), other, rng);
    }

    /// Moves the point slightly towards the origin. Estimates depend only on differences between coordinates, so
    /// without this force all members could drift in the same direction.
    fn update_gravity(&mut self, rng: &mut Rng) {
        let origin = Coordinate::origin();
        let force = -(self.distance_secs(&origin) / GRAVITY_RHO).powi(2);
        self.apply_force(force, &origin, rng);
    }

    /// Moves the point away from `other`, or towards it if the force is negative. The point's height changes too, so
    /// that the sum of the two heights grows or shrinks by the same factor as the distance.
    fn apply_force(&mut self, force: f64, other: &Coordinate<D>, rng: &mut Rng) {
        let vector: [f64; D] = std::array::from_fn(|i| self.position[i] - other.position[i]);
        let distance = vector_length(&vector);
        if distance > ZERO_THRESHOLD {
            for (own, step) in self.position.iter_mut().zip(vector) {
                *own += step / distance * force;
            }
            let height = self.height + (self.height + other.height) * force / distance;
            self.height = height.max(MIN_HEIGHT);
        } else {
            // The two points coincide, so move in a random direction.
            for (own, step) in self.position.iter_mut().zip(random_direction::<D>(rng)) {
                *own += step * force;
            }
        }
    }
}

/// Limits an estimated distance to a plausible value for this round-trip time, see [`MAX_DISCREPANCY`].
fn clamp_distance(distance: f64, round_trip: f64) -> f64 {
    distance.min(MAX_DISCREPANCY * round_trip.max(ZERO_THRESHOLD))
}

fn random_direction<const D: usize>(rng: &mut Rng) -> [f64; D] {
    let mut direction: [f64; D] = std::array::from_fn(|_| rng.f64() - 0.5);
    let length = vector_length(&direction);
    if length > ZERO_THRESHOLD {
        direction.iter_mut().for_each(|part| *part /= length);
    }
    direction
}

fn vector_length<const D: usize>(vector: &[f64; D]) -> f64 {
    vector.iter().map(|part| part * part).sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests;
