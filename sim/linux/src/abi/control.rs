//! The control messages of `sendmsg` and `recvmsg`, as in cmsg(3).

use libc::c_int;
use nix::errno::Errno;
use zerocopy::{FromBytes, IntoBytes as _};

use super::{argument::split_structure, socket::ControlHeader};

const HEADER_BYTES: usize = size_of::<ControlHeader>();

fn aligned(length: usize) -> usize {
    length.next_multiple_of(align_of::<ControlHeader>())
}

pub(crate) struct ControlMessage {
    pub(crate) level: c_int,
    pub(crate) kind: c_int,
    pub(crate) data: Vec<u8>,
}

impl ControlMessage {
    pub(crate) fn parse_all(mut bytes: &[u8]) -> Result<Vec<Self>, Errno> {
        let mut messages = Vec::new();
        while let Ok((ControlHeader { length, level, kind }, _)) = split_structure(bytes) {
            let data = bytes.get(HEADER_BYTES..length).ok_or(Errno::EINVAL)?.to_vec();
            messages.push(Self { level, kind, data });
            bytes = bytes.get(aligned(length)..).unwrap_or_default();
        }
        Ok(messages)
    }

    /// Returns its data, which must have the size of this type.
    pub(crate) fn value<T: FromBytes>(&self) -> Result<T, Errno> {
        T::read_from_bytes(&self.data).map_err(|_| Errno::EINVAL)
    }
}

/// The control messages that a call returns.
pub(crate) struct ControlBuffer {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_truncated: bool,
    capacity: usize,
}

impl ControlBuffer {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { bytes: Vec::new(), is_truncated: false, capacity }
    }

    /// Returns the number of bytes of data that a further message can have.
    pub(crate) fn data_space(&self) -> usize {
        self.capacity.saturating_sub(self.bytes.len() + HEADER_BYTES)
    }

    /// Adds as much of a message as fits.
    pub(crate) fn push(&mut self, level: c_int, kind: c_int, data: &[u8]) {
        let kept = data.len().min(self.data_space());
        self.is_truncated |= kept < data.len();
        if self.bytes.len() + HEADER_BYTES > self.capacity {
            return;
        }

        self.bytes.extend(ControlHeader { length: HEADER_BYTES + kept, level, kind }.as_bytes());
        self.bytes.extend(&data[..kept]);
        self.bytes.resize(aligned(self.bytes.len()).min(self.capacity), 0);
    }
}
