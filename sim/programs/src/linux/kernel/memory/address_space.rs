//! The supervisor's view of the memory of one process.

use std::ops::Range;

use libc::clockid_t;
use nix::errno::Errno;

use crate::linux::{
    kernel::{
        clock::{Clock, Reading},
        fs::namespace::FileKey,
    },
    platform::{Image, MappingSource, Tracee},
};

/// The memory behind a shared mapping.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Backing {
    Anonymous(u64),
    File(FileKey),
}

/// A place in shared memory, which is the same for all processes that map it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SharedAddress {
    pub(crate) backing: Backing,
    pub(crate) offset: u64,
}

#[derive(Clone)]
struct SharedRange {
    addresses: Range<u64>,
    start: SharedAddress,
}

#[derive(Clone, Default)]
pub(crate) struct AddressSpace {
    image: Image,
    shared: Vec<SharedRange>,
    /// The file of the host that is open in the process for `mmap`.
    open_host_file: Option<String>,
    /// The time in its vDSO, or `None` if that must be written before it runs again.
    published: Option<Reading>,
}

impl AddressSpace {
    pub(crate) fn fork(&self) -> Self {
        Self { published: None, ..self.clone() }
    }

    pub(crate) fn image(&self) -> &Image {
        &self.image
    }

    /// Notes that a new program has replaced all mappings.
    pub(crate) fn replace_image(&mut self, image: Image) {
        self.image = image;
        self.shared.clear();
        self.published = None;
    }

    /// Notes a mapping, which replaces the shared ones that it covers entirely.
    pub(crate) fn add_mapping(&mut self, addresses: Range<u64>, shared: Option<SharedAddress>) {
        self.shared.retain(|range| {
            !addresses.contains(&range.addresses.start) || range.addresses.end > addresses.end
        });
        self.shared.extend(shared.map(|start| SharedRange { addresses, start }));
    }

    pub(crate) fn shared_at(&self, address: u64) -> Option<SharedAddress> {
        // A later mapping hides an earlier one.
        let range = self.shared.iter().rfind(|range| range.addresses.contains(&address))?;
        let offset = address - range.addresses.start + range.start.offset;
        Some(SharedAddress { offset, ..range.start })
    }

    /// Opens a file in the real process. The loader maps one library several times in a row, so that stays open.
    pub(crate) fn open_for_mapping(
        &mut self,
        tracee: &mut Tracee,
        source: &MappingSource<'_>,
    ) -> Result<(), Errno> {
        let host_file = match *source {
            MappingSource::Host(path) => Some(path.to_owned()),
            MappingSource::Memory { .. } => None,
        };

        if self.open_host_file.take() != host_file || host_file.is_none() {
            tracee.open_for_mapping(source)?;
        }
        self.open_host_file = host_file;
        Ok(())
    }

    /// Updates the clocks in the vDSO, if they are stale.
    pub(crate) fn publish_time(&mut self, tracee: &Tracee, clock: &Clock) {
        if !self.published.is_some_and(|published| clock.is_fresh(published)) {
            self.published = Some(clock.reading());
            tracee.publish_clocks(std::array::from_fn(|id| clock.read(id as clockid_t)));
        }
    }

    /// Marks the clocks in the vDSO as stale.
    pub(crate) fn expire_time(&mut self) {
        self.published = None;
    }
}
