//! Packs messages and queued broadcasts into a datagram.

use crate::membership::{Config, Transmit};
use crate::model::{Problem, problem};
use crate::telemetry::metrics;
use crate::wire::datagram::Packer;
use crate::wire::{self, EncodedMessage};

/// Encodes a datagram with all messages of `transmit`, plus as many `broadcasts` as fit into the remaining space.
/// Returns an error if the messages alone exceed the size limit.
pub fn pack_datagram(
    transmit: &Transmit,
    broadcasts: &[EncodedMessage],
    config: &Config,
) -> Result<Vec<u8>, Problem> {
    let to = transmit.to;
    let budget = config.datagram_budget;
    let mut packer = Packer::new(budget);
    for message in &transmit.messages {
        let bytes = wire::encode(to.dialect, message);
        if !packer.push(&bytes) {
            return Err(problem!(
                "A message to {} exceeds the limit of {budget} bytes: {message:?}",
                to.addr
            ));
        }
        if message.is_serf_message() {
            metrics::SERF_BYTES_SENT.record_size(bytes.len());
        }
    }
    for broadcast in broadcasts {
        // Broadcasts that do not fit are sent again with later datagrams.
        let _ = broadcast.append_to(&mut packer, to.dialect);
    }
    Ok(packer.finish_with(to.datagram_options(config)))
}
