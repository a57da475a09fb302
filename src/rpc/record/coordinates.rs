//! Records for network coordinates.

use crate::model::{Coordinate, Problem, Text};
use crate::rpc::codec::{Field, record};
use crate::wire::msgpack::{DecodeError, Reader};

record! {
    /// Request of `get-coordinate`.
    pub CoordinateCall {
        /// Name of the member.
        "Node" node: Text,
    }
    listed "Node"
}

record! {
    /// Body of the reply to `get-coordinate`.
    pub(crate) CoordinateReply {
        /// Coordinate of the member. All values are 0 if the coordinate is unknown.
        "Coord" coord: CoordinateRecord,
        /// Whether the coordinate is known.
        "Ok" ok: bool,
    }
}

record! {
    /// Vivaldi coordinate. All values except `error` are in seconds.
    pub CoordinateRecord {
        /// Correction of the estimated round-trip time, based on measurements.
        "Adjustment" adjustment: f64,
        /// Estimated error of the coordinate, without a unit. Smaller values are better.
        "Error" error: f64,
        /// Latency between the host and the core of the network.
        "Height" height: f64,
        /// Position in the Euclidean space.
        "Vec" vec: Position,
    }
}

/// Euclidean part of a network coordinate, with one value per dimension. An empty position is encoded as nil.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Position(pub Vec<f64>);

impl Field for Position {
    #[cfg(test)]
    const KIND: &str = "list of float";

    fn read(r: &mut Reader) -> Result<Position, DecodeError> {
        Field::read(r).map(Position)
    }

    fn write(&self, out: &mut Vec<u8>) {
        Some(&self.0).filter(|position| !position.is_empty()).cloned().write(out);
    }
}

impl From<Option<&Coordinate>> for CoordinateReply {
    fn from(coordinate: Option<&Coordinate>) -> CoordinateReply {
        let coord = coordinate.map(|c| CoordinateRecord {
            adjustment: c.adjustment,
            error: c.error,
            height: c.height,
            vec: Position(c.position.to_vec()),
        });
        CoordinateReply { ok: coord.is_some(), coord: coord.unwrap_or_default() }
    }
}

impl TryFrom<CoordinateRecord> for Coordinate {
    type Error = Problem;

    fn try_from(record: CoordinateRecord) -> Result<Coordinate, Problem> {
        Coordinate::from_parts(&record.vec.0, record.error, record.adjustment, record.height)
    }
}
