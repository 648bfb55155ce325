//! The arguments and the results of calls in the program's memory. All their bytes join the hash.

use nix::errno::Errno;

use super::{
    bytes::{u64_at, words},
    state::{OK, Outcome, SECOND_NS, Supervisor},
};

/// The maximum number of bytes that one call moves. A longer read or write is short.
pub(super) const MAX_TRANSFER_BYTES: usize = 64 << 20;
const MAX_BUFFERS: u64 = 1_024;

/// A range of the program's memory.
#[derive(Clone, Copy)]
pub(super) struct Buffer {
    pub(super) address: u64,
    pub(super) length: u64,
}

pub(super) fn total_length(buffers: &[Buffer]) -> usize {
    let total = buffers.iter().fold(0_u64, |total, buffer| total.saturating_add(buffer.length));
    MAX_TRANSFER_BYTES.min(total as usize)
}

/// The unit of the fraction of a `timespec` or a `timeval`, in nanoseconds.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Nanoseconds = 1,
    Microseconds = 1_000,
}

/// Formats nanoseconds as a `timespec` or a `timeval`.
pub(super) fn time_bytes(nanoseconds: u64, unit: Unit) -> Vec<u8> {
    words(&[nanoseconds / SECOND_NS, nanoseconds % SECOND_NS / unit as u64])
}

impl Supervisor {
    pub(super) fn load_bytes(&mut self, address: u64, length: usize) -> Result<Vec<u8>, Errno> {
        if length > MAX_TRANSFER_BYTES {
            return Err(Errno::EINVAL);
        }

        let bytes = self.tracee().read(address, length)?;
        self.hash(&bytes);
        Ok(bytes)
    }

    pub(super) fn load_word(&mut self, address: u64) -> Result<u64, Errno> {
        Ok(u64_at(&self.load_bytes(address, 8)?, 0))
    }

    pub(super) fn load_int(&mut self, address: u64) -> Result<i32, Errno> {
        Ok(super::bytes::i32_at(&self.load_bytes(address, 4)?, 0))
    }

    pub(super) fn load_path(&mut self, address: u64) -> Result<String, Errno> {
        let bytes = self.tracee().read_string(address)?;
        self.hash(&bytes);
        let Ok(path) = String::from_utf8(bytes) else {
            return self.refuse("a path that is not UTF-8", Errno::EILSEQ);
        };

        if self.traces {
            self.traced_path = Some(path.clone());
        }
        Ok(path)
    }

    /// Reads a `timespec` or a `timeval`, in nanoseconds. A null address has none.
    pub(super) fn load_time(&mut self, address: u64, unit: Unit) -> Result<Option<u64>, Errno> {
        if address == 0 {
            return Ok(None);
        }

        let bytes = self.load_bytes(address, 16)?;
        let seconds = u64_at(&bytes, 0);
        let fraction = u64_at(&bytes, 8);
        if seconds > i64::MAX as u64 || fraction > i64::MAX as u64 {
            return Err(Errno::EINVAL);
        }

        // A time beyond the cap is never reached, and sums of such times do not overflow.
        let total =
            seconds.saturating_mul(SECOND_NS).saturating_add(fraction.saturating_mul(unit as u64));
        Ok(Some(total.min(u64::MAX / 4)))
    }

    /// Reads a list of `iovec`.
    pub(super) fn load_buffers(&mut self, address: u64, count: u64) -> Result<Vec<Buffer>, Errno> {
        if count > MAX_BUFFERS {
            return Err(Errno::EINVAL);
        }
        let bytes = self.load_bytes(address, 16 * count as usize)?;
        Ok(bytes
            .chunks(16)
            .map(|entry| Buffer { address: u64_at(entry, 0), length: u64_at(entry, 8) })
            .collect())
    }

    /// Reads up to `limit` bytes of some buffers, after their first `skipped`.
    pub(super) fn gather(
        &mut self,
        buffers: &[Buffer],
        skipped: usize,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        let mut skipped = skipped as u64;
        let mut bytes = Vec::new();
        for buffer in buffers {
            let start = skipped.min(buffer.length);
            skipped -= start;
            let length = ((buffer.length - start) as usize).min(limit - bytes.len());
            bytes.extend(self.load_bytes(buffer.address.wrapping_add(start), length)?);
        }
        Ok(bytes)
    }

    /// Writes bytes to some buffers, after their first `skipped`.
    pub(super) fn scatter(
        &mut self,
        buffers: &[Buffer],
        skipped: usize,
        mut bytes: &[u8],
    ) -> Result<(), Errno> {
        let mut skipped = skipped as u64;
        for buffer in buffers {
            let start = skipped.min(buffer.length);
            skipped -= start;
            let (part, rest) = bytes.split_at(bytes.len().min((buffer.length - start) as usize));
            if !part.is_empty() {
                self.hash(part);
                self.tracee().write(buffer.address.wrapping_add(start), part)?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Writes a result, unless its address is null.
    pub(super) fn store(&mut self, address: u64, bytes: &[u8]) -> Outcome {
        if address != 0 && !bytes.is_empty() {
            self.hash(bytes);
            self.tracee().write(address, bytes)?;
        }
        OK
    }

    /// Writes a result that is cut to the length at `length_address`, and replaces that with its full length.
    pub(super) fn store_sized(
        &mut self,
        address: u64,
        length_address: u64,
        bytes: &[u8],
    ) -> Outcome {
        if address == 0 || length_address == 0 {
            return OK;
        }

        let capacity =
            usize::try_from(self.load_int(length_address)?).map_err(|_| Errno::EINVAL)?;
        self.store(address, &bytes[..bytes.len().min(capacity)])?;
        self.store(length_address, &(bytes.len() as u32).to_le_bytes())
    }
}
