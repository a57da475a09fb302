//! Receive buffer for messages that arrive in several parts. Its memory returns to the system as soon as the buffer is
//! dropped.
//!
//! Large buffers use `mmap` instead of the heap, to keep the process small. Freeing a large heap block makes glibc
//! raise its trim threshold. From then on, each thread could hold on to free memory of up to twice the size of that
//! block.

use memmap2::MmapMut;
use std::io;

/// Maximum size of a buffer on the heap, in bytes. Larger buffers are memory-mapped.
const MAX_ALLOCATED_BYTES: usize = 16 * 1024;

/// Growable byte buffer, on the heap or memory-mapped.
#[derive(Debug)]
pub(super) enum Buffer {
    /// Buffer on the heap, for short messages. Most messages are short.
    Allocated(Vec<u8>),
    /// Memory-mapped buffer, and the number of bytes that it contains.
    Mapped(MmapMut, usize),
}

impl Default for Buffer {
    fn default() -> Buffer {
        Buffer::Allocated(Vec::new())
    }
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        match self {
            Buffer::Allocated(bytes) => bytes.len(),
            Buffer::Mapped(_, len) => *len,
        }
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        match self {
            Buffer::Allocated(bytes) => bytes,
            Buffer::Mapped(map, len) => map.get_mut(..*len).unwrap_or_default(),
        }
    }

    /// Appends bytes. Fails if the system cannot provide the memory.
    pub(super) fn extend(&mut self, more: &[u8]) -> io::Result<()> {
        let needed = self.len() + more.len();
        match self {
            Buffer::Allocated(bytes) if needed <= MAX_ALLOCATED_BYTES => bytes.extend_from_slice(more),
            Buffer::Mapped(map, len) if needed <= map.len() => {
                map.get_mut(*len..needed).unwrap_or_default().copy_from_slice(more);
                *len = needed;
            }
            Buffer::Allocated(_) | Buffer::Mapped(..) => {
                let mut map = MmapMut::map_anon(2 * needed)?;
                let (before, rest) = map.split_at_mut(self.len());
                before.copy_from_slice(self.as_mut_slice());
                rest.get_mut(..more.len()).unwrap_or_default().copy_from_slice(more);
                *self = Buffer::Mapped(map, needed);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn buffer_returns_all_added_bytes_in_steps_of_any_size() {
        for step in [1_000, 16 * 1024, 100_000, 1_000_000] {
            let mut buffer = Buffer::default();
            let mut all = Vec::new();
            while all.len() < 2_000_000 {
                let more: Vec<u8> = (0..step).map(|i| ((all.len() + i) % 251) as u8).collect();
                buffer.extend(&more).unwrap();
                all.extend(more);
                assert_eq!(buffer.len(), all.len());
            }
            assert!(buffer.as_mut_slice() == &all[..], "in steps of {step}");
            assert_matches!(buffer, Buffer::Mapped(..));
        }
        let mut small = Buffer::default();
        small.extend(&[7; MAX_ALLOCATED_BYTES]).unwrap();
        assert_matches!(small, Buffer::Allocated(_));
    }
}
