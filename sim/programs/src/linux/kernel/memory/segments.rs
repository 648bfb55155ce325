//! System V segments. Keys are ignored, so only the process that attaches one and its children share it.

use std::{collections::BTreeMap, num::NonZeroU64};

use nix::errno::Errno;

/// The length of each segment, or `None` once it is attached.
#[derive(Default)]
pub(crate) struct Segments(BTreeMap<u64, Option<NonZeroU64>>);

impl Segments {
    pub(crate) fn create(&mut self, id: u64, length: u64) {
        self.0.insert(id, NonZeroU64::new(length));
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns the length of a segment, unless it has been attached before.
    pub(crate) fn attach(&mut self, id: u64) -> Result<Option<NonZeroU64>, Errno> {
        self.0.get_mut(&id).map(Option::take).ok_or(Errno::EINVAL)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Result<(), Errno> {
        self.0.remove(&id).map(drop).ok_or(Errno::EINVAL)
    }
}
