//! A seeded generator of invalid packets: random bytes and damaged copies of valid packets.

/// First byte of a datagram with a checksum. Four bytes of CRC-32 and the message follow.
const HAS_CRC: u8 = 12;

/// First bytes of native streams, with or without stamps. The length and a CRC-32 of type and body follow.
const NATIVE_STREAM: std::ops::RangeInclusive<u8> = 0xa0..=0xbf;
const STREAM_HEADER: usize = 9;

/// Maximum length of random packets in bytes: the size up to which agents fill their datagrams.
const MAX_RANDOM_LENGTH: usize = 1400;

/// Creates invalid packets from valid samples. The same seed and samples produce the same packets.
pub(crate) struct Mutator {
    rng: fastrand::Rng,
    samples: Vec<Vec<u8>>,
    repair_checksums: bool,
}

impl Mutator {
    pub(crate) fn new(seed: u64, samples: Vec<Vec<u8>>) -> Mutator {
        assert!(samples.iter().any(|s| s.len() > 8), "the samples contain a packet of more than 8 bytes");
        Mutator { rng: fastrand::Rng::with_seed(seed), samples, repair_checksums: false }
    }

    /// Corrects the checksums of damaged packets, so that they reach the decoders behind the checksum test.
    pub(crate) fn repairing_checksums(mut self) -> Mutator {
        let has_checksum = |sample: &Vec<u8>| sample.first().is_some_and(|kind| has_checksum_field(*kind));
        assert!(self.samples.iter().any(has_checksum), "no sample has a checksum to repair");
        self.repair_checksums = true;
        self
    }

    /// Returns the next packet.
    pub(crate) fn next_packet(&mut self) -> Vec<u8> {
        let mut packet = match self.rng.u8(0..6) {
            0 => self.random_packet(),
            1 => self.random_packet_with_type(),
            2 => self.truncated_packet(),
            3 => self.spliced_packet(),
            _ => self.packet_with_flipped_bits(),
        };
        if self.repair_checksums {
            repair(&mut packet);
        }
        packet
    }

    fn random_packet(&mut self) -> Vec<u8> {
        let length = self.rng.usize(0..=MAX_RANDOM_LENGTH);
        (0..length).map(|_| self.rng.u8(..)).collect()
    }

    /// Returns random bytes after a plausible first byte, so that the packet passes the check of its type.
    fn random_packet_with_type(&mut self) -> Vec<u8> {
        let mut packet = self.random_packet();
        let first = self.sample()[0];
        // Message types are small numbers.
        packet.insert(0, if self.rng.bool() { first } else { self.rng.u8(0..16) });
        packet
    }

    fn truncated_packet(&mut self) -> Vec<u8> {
        let mut packet = self.sample();
        let length = self.rng.usize(0..packet.len());
        packet.truncate(length);
        packet
    }

    /// Joins the beginning of one packet with the end of another.
    fn spliced_packet(&mut self) -> Vec<u8> {
        let mut packet = self.truncated_packet();
        let tail = self.sample();
        packet.extend_from_slice(&tail[self.rng.usize(0..tail.len())..]);
        packet
    }

    fn packet_with_flipped_bits(&mut self) -> Vec<u8> {
        let mut packet = self.sample();
        for _ in 0..self.rng.usize(1..=8) {
            let at = self.rng.usize(0..packet.len());
            packet[at] ^= 1 << self.rng.u8(0..8);
        }
        packet
    }

    fn sample(&mut self) -> Vec<u8> {
        loop {
            let sample = &self.samples[self.rng.usize(0..self.samples.len())];
            if !sample.is_empty() {
                return sample.clone();
            }
        }
    }
}

fn has_checksum_field(kind: u8) -> bool {
    kind == HAS_CRC || NATIVE_STREAM.contains(&kind)
}

/// Corrects length and checksum if the packet has a type with these fields.
fn repair(packet: &mut [u8]) {
    match packet.first() {
        Some(&HAS_CRC) if packet.len() >= 5 => {
            let checksum = crc32fast::hash(&packet[5..]).to_be_bytes();
            packet[1..5].copy_from_slice(&checksum);
        }
        Some(kind) if NATIVE_STREAM.contains(kind) && packet.len() >= STREAM_HEADER => {
            let (header, body) = packet.split_at_mut(STREAM_HEADER);
            let mut checksum = crc32fast::Hasher::new();
            checksum.update(&header[..1]);
            checksum.update(body);
            header[1..5].copy_from_slice(&(body.len() as u32).to_le_bytes());
            header[5..9].copy_from_slice(&checksum.finalize().to_le_bytes());
        }
        _ => {}
    }
}

/// Returns a stream header that announces a message of this length. The message itself is missing.
pub(crate) fn truncated_stream(kind: u8, length: u32) -> Vec<u8> {
    let mut header = vec![kind];
    header.extend(length.to_le_bytes());
    header.resize(STREAM_HEADER, 0);
    header
}
