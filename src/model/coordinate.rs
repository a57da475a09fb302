//! Network coordinates: points in a Vivaldi space. The distance of two points estimates the round-trip time between two
//! members.
//!
//! F. Dabek et al., "Vivaldi: A Decentralized Network Coordinate System", SIGCOMM 2004. `membership/vivaldi.rs`
//! computes the coordinates.

use super::problem::Problem;
use std::ops::Deref;
use std::time::Duration;

/// Number of dimensions of the Euclidean part (Serf's `Dimensionality`). More dimensions do not improve the estimates
/// (J. Ledlie et al., "Network Coordinates in the Wild", NSDI 2007, §4).
pub const DIMENSIONS: usize = 8;
/// Maximum absolute value of each component of a coordinate, in seconds. It equals the longest round-trip time that is
/// accepted as a measurement. Serf has no such limit, and only rejects components that are not finite.
pub const MAX_EXTENT: f64 = 10.0;
/// Maximum and initial error estimate of a coordinate (Serf's `VivaldiErrorMax`).
pub const MAX_ERROR: f64 = 1.5;
/// Minimum and initial height of a coordinate, in seconds (Serf's `HeightMin`).
pub const MIN_HEIGHT: f64 = 10.0e-6;

/// Components of a coordinate, which may be outside the valid range, for example during an update.
///
/// `D` is the number of dimensions. It is a parameter so that experiments can try values other than Serf's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point<const D: usize> {
    /// Euclidean part, in seconds.
    pub position: [f64; D],
    /// Error estimate, which has no unit. The smaller it is, the more reliable the coordinate.
    pub error: f64,
    /// Average difference between observed and estimated round-trip times, in seconds.
    pub adjustment: f64,
    /// Latency between the host and the core of the network, in seconds.
    pub height: f64,
}

impl<const D: usize> Point<D> {
    /// Returns the estimated round-trip time in seconds. The adjustments of the two coordinates are left out if they
    /// would make the estimate zero or negative.
    pub fn distance_secs(&self, other: &Self) -> f64 {
        let raw = self.raw_distance_secs(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// Returns the estimated round-trip time without adjustments, in seconds.
    pub fn raw_distance_secs(&self, other: &Self) -> f64 {
        let squares = self.position.iter().zip(&other.position).map(|(a, b)| (a - b).powi(2));
        squares.sum::<f64>().sqrt() + self.height + other.height
    }
}

/// A valid coordinate: all components are finite and within [`MAX_EXTENT`] and [`MAX_ERROR`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Coordinate<const D: usize = DIMENSIONS>(Point<D>);

impl<const D: usize> Coordinate<D> {
    /// Creates a coordinate, or returns an error that names the component that is out of range. [`Point`] describes the
    /// components.
    pub fn new(position: [f64; D], error: f64, adjustment: f64, height: f64) -> Result<Self, Problem> {
        // The range check also rejects NaN.
        let check = |part: &str, value: f64, min, max| {
            let is_valid = (min..=max).contains(&value);
            is_valid.then_some(()).ok_or_else(|| format!("its {part} {value} is out of range"))
        };
        for value in position {
            check("position", value, -MAX_EXTENT, MAX_EXTENT)?;
        }
        check("error", error, 0.0, MAX_ERROR)?;
        check("adjustment", adjustment, -MAX_EXTENT, MAX_EXTENT)?;
        check("height", height, 0.0, MAX_EXTENT)?;
        Ok(Coordinate(Point { position, error, adjustment, height }))
    }

    /// Returns the initial coordinate of all members, with the maximum error.
    pub const fn origin() -> Self {
        Coordinate(Point { position: [0.0; D], error: MAX_ERROR, adjustment: 0.0, height: MIN_HEIGHT })
    }

    /// Like [`Coordinate::new`], but takes the position as a slice and checks its number of dimensions.
    pub fn from_parts(position: &[f64], error: f64, adjustment: f64, height: f64) -> Result<Self, Problem> {
        let position =
            position.try_into().map_err(|_| format!("{} dimensions instead of {D}", position.len()))?;
        Coordinate::new(position, error, adjustment, height)
    }

    /// Returns the estimated round-trip time between two members.
    pub fn distance_to(&self, other: &Self) -> Duration {
        Duration::from_secs_f64(self.distance_secs(other))
    }
}

/// Gives read-only access to the components. There is no mutable access, so the coordinate always stays valid.
impl<const D: usize> Deref for Coordinate<D> {
    type Target = Point<D>;

    fn deref(&self) -> &Point<D> {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(first: f64, adjustment: f64, height: f64) -> Coordinate {
        let mut position = [0.0; DIMENSIONS];
        position[0] = first;
        Coordinate::new(position, 1.0, adjustment, height).unwrap()
    }

    #[test]
    fn distance_includes_heights_and_adjustments() {
        let a = at(-0.5, 0.0, 0.1);
        let b = at(1.2, 0.0, 0.2);
        assert_eq!(a.distance_to(&b), Duration::from_millis(2000));
        assert_eq!(b.distance_to(&a), a.distance_to(&b));
        assert_eq!(a.distance_to(&a), Duration::from_millis(200));
        // The adjustments are ignored if the result would not be positive.
        assert_eq!(at(0.0, -0.1, 0.1).distance_to(&at(0.3, 0.2, 0.1)), Duration::from_millis(600));
        assert_eq!(at(0.0, -0.5, 0.1).distance_to(&at(0.3, -0.5, 0.1)), Duration::from_millis(500));
    }

    #[test]
    fn values_out_of_range_are_rejected() {
        let p = [0.0; DIMENSIONS];
        let with = |value| {
            let mut position = p;
            position[DIMENSIONS - 1] = value;
            position
        };
        for wild in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 10.1, -10.1, f64::MAX] {
            assert!(Coordinate::new(with(wild), 1.0, 0.0, 0.1).is_err(), "position {wild}");
            assert!(Coordinate::new(p, wild, 0.0, 0.1).is_err(), "error {wild}");
            assert!(Coordinate::new(p, 1.0, wild, 0.1).is_err(), "adjustment {wild}");
            assert!(Coordinate::new(p, 1.0, 0.0, wild).is_err(), "height {wild}");
        }
        assert!(Coordinate::new(p, -0.1, 0.0, 0.1).is_err());
        assert!(Coordinate::new(p, 1.6, 0.0, 0.1).is_err());
        assert!(Coordinate::new(p, 1.0, 0.0, -0.1).is_err());
        assert!(Coordinate::new(with(-10.0), 1.5, -10.0, 10.0).is_ok());
        for dimensions in [0, 7, 9, 1000] {
            let parts = Coordinate::<DIMENSIONS>::from_parts(&vec![0.0; dimensions], 1.0, 0.0, 0.1);
            assert_eq!(parts, Err(format!("{dimensions} dimensions instead of 8").into()));
        }
    }

    /// Returns the minimum and maximum of each component: the position, the error, the adjustment and the height.
    fn limits() -> Vec<(f64, f64)> {
        let mut limits = vec![(-MAX_EXTENT, MAX_EXTENT); DIMENSIONS];
        limits.extend([(0.0, MAX_ERROR), (-MAX_EXTENT, MAX_EXTENT), (0.0, MAX_EXTENT)]);
        limits
    }

    /// Generates the components of a valid coordinate. Many of them are at their limits.
    fn valid_components() -> impl Strategy<Value = Vec<f64>> {
        let component = |(min, max): (f64, f64)| prop_oneof![Just(min), Just(max), Just(0.0), min..=max];
        limits().into_iter().map(component).collect::<Vec<_>>()
    }

    fn from_components(v: &[f64]) -> Result<Coordinate, Problem> {
        Coordinate::from_parts(&v[..DIMENSIONS], v[DIMENSIONS], v[DIMENSIONS + 1], v[DIMENSIONS + 2])
    }

    proptest! {
        #[test]
        fn any_two_valid_coordinates_have_a_finite_distance(a in valid_components(), b in valid_components()) {
            let a = from_components(&a).unwrap();
            let b = from_components(&b).unwrap();
            // The longest possible distance is the diagonal of the space, plus two maximum heights and two maximum
            // adjustments.
            let longest = MAX_EXTENT * (2.0 * (DIMENSIONS as f64).sqrt() + 4.0);
            prop_assert!(a.distance_to(&b).as_secs_f64() <= longest + 1e-6);
            prop_assert!(b.distance_to(&b).as_secs_f64() <= MAX_EXTENT * 4.0);
        }

        /// Replaces one component of a valid coordinate. About half of the results are valid.
        #[test]
        fn coordinate_is_accepted_only_if_each_component_is_within_its_limits(
            mut components in valid_components(),
            at in 0..DIMENSIONS + 3,
            value in prop_oneof![proptest::num::f64::ANY, -2.0 * MAX_EXTENT..2.0 * MAX_EXTENT],
        ) {
            components[at] = value;
            let (min, max) = limits()[at];
            prop_assert_eq!(from_components(&components).is_ok(), min <= value && value <= max);
        }
    }
}
