//! The bytes that one call has moved from and to the program's memory.

use zerocopy::FromBytes;

use super::text::MAX_ELEMENTS;
use crate::abi::Buffer;

/// The longest list that is shown, and one more element to show that it goes on.
const MAX_KEPT_BYTES: usize = (MAX_ELEMENTS + 1) * size_of::<Buffer>();
const MAX_TRANSFERS: usize = 2 * MAX_ELEMENTS;

pub(super) struct TracedTransfer {
    address: u64,
    /// The first of its `length` bytes.
    pub(super) start: Vec<u8>,
    pub(super) length: usize,
}

impl TracedTransfer {
    pub(super) fn elements<T: FromBytes>(&self) -> impl Iterator<Item = T> {
        self.start.chunks(size_of::<T>()).filter_map(|bytes| T::read_from_bytes(bytes).ok())
    }
}

/// The transfers in one direction.
#[derive(Default)]
pub(crate) struct TransferList(Vec<TracedTransfer>);

impl TransferList {
    pub(crate) fn add(&mut self, address: u64, bytes: &[u8]) {
        let length = bytes.len();
        let new = || TracedTransfer {
            address,
            start: bytes[..length.min(MAX_KEPT_BYTES)].into(),
            length,
        };

        // Each attempt at a call repeats its transfers.
        let has_capacity = self.0.len() < MAX_TRANSFERS;
        match self.0.iter_mut().find(|old| old.address == address) {
            Some(old) if old.length <= length => *old = new(),
            None if has_capacity => self.0.push(new()),
            _ => {}
        }
    }

    pub(super) fn at(&self, address: u64) -> Option<&TracedTransfer> {
        self.0.iter().find(|transfer| transfer.address == address && address != 0)
    }
}

#[derive(Default)]
pub(crate) struct Transfers {
    pub(crate) loaded: TransferList,
    pub(crate) stored: TransferList,
}

impl Transfers {
    /// Returns what the program has passed at an address, or else what it has received there.
    pub(super) fn at(&self, address: u64) -> Option<&TracedTransfer> {
        self.loaded.at(address).or_else(|| self.stored.at(address))
    }

    /// Like [`at`](Self::at), for an argument that its result replaces.
    pub(super) fn latest_at(&self, address: u64) -> Option<&TracedTransfer> {
        self.stored.at(address).or_else(|| self.loaded.at(address))
    }

    pub(super) fn value<T: FromBytes>(&self, address: u64) -> Option<T> {
        self.at(address)?.elements().next()
    }
}
