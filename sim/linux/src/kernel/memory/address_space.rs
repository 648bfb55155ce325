//! The supervisor's view of the memory of one process.

use std::{cell::Cell, collections::BTreeMap, ops::Range, rc::Rc};

use libc::{c_int, clockid_t};
use nix::errno::Errno;

use super::usage::UsageHistory;
use crate::{
    abi::PAGE_BYTES,
    kernel::{
        clock::{Clock, Reading},
        fs::location::FileKey,
    },
    platform::{LoadedProgram, MappingSource, Tracee, trap_write_access},
};

/// The place of the lists that the supervisor builds for `execve`.
const LISTS: u64 = 0x7100_0000;

/// The memory behind a shared mapping.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Backing {
    Anonymous(u64),
    File(FileKey),
    Segment(c_int),
}

/// A place in shared memory, which is the same for all processes that map it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SharedAddress {
    pub(crate) backing: Backing,
    pub(crate) offset: u64,
}

#[derive(Clone)]
pub(crate) struct SharedRange {
    addresses: Range<u64>,
    start: SharedAddress,
}

impl SharedRange {
    pub(crate) fn backing(&self) -> Backing {
        self.start.backing
    }

    /// Returns the part of its backing that it shows.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.start.offset..self.start.offset + (self.addresses.end - self.addresses.start)
    }

    fn within(&self, bounds: &Range<u64>) -> Option<Self> {
        let addresses = self.addresses.start.max(bounds.start)..self.addresses.end.min(bounds.end);
        if addresses.is_empty() {
            return None;
        }

        let offset = self.start.offset + (addresses.start - self.addresses.start);
        Some(Self { addresses, start: SharedAddress { offset, ..self.start } })
    }
}

#[derive(Clone, Default)]
pub(crate) struct AddressSpace {
    program: LoadedProgram,
    shared: Vec<SharedRange>,
    /// The end and the path of each mapping of the node's own files, by its start. The real kernel knows only their copies.
    paths: BTreeMap<u64, (u64, Rc<str>)>,
    pub(crate) usage: Cell<UsageHistory>,
    /// Whether it has the filter that traps `mprotect`, which a fork and a new program keep.
    traps_write_access: bool,
    list_bytes: u64,
    /// The file of the host that is open in the process for `mmap`.
    open_host_file: Option<String>,
    /// The time in its vDSO, or `None` if that must be written before it runs again.
    published: Option<Reading>,
}

impl AddressSpace {
    pub(crate) fn fork(&self) -> Self {
        Self { published: None, usage: Cell::default(), ..self.clone() }
    }

    pub(crate) fn program(&self) -> &LoadedProgram {
        &self.program
    }

    /// Notes that a new program has replaced all mappings.
    pub(crate) fn replace_program(&mut self, program: LoadedProgram) {
        self.program = program;
        self.shared.clear();
        self.paths.clear();
        self.usage.take();
        self.published = None;
    }

    pub(crate) fn set_executable(&mut self, path: String) {
        self.program.executable = path;
    }

    /// Returns an address for a list. In the shell that launches a program, the real kernel would choose a random one.
    pub(crate) fn place_list(&mut self, length: u64) -> u64 {
        let address = LISTS + self.list_bytes;
        self.list_bytes += length.next_multiple_of(PAGE_BYTES);
        address
    }

    /// Makes the process stop whenever it makes memory writable.
    pub(crate) fn trap_write_access(&mut self, tracee: &mut Tracee) -> Result<(), Errno> {
        if !self.traps_write_access {
            trap_write_access(tracee)?;
            self.traps_write_access = true;
        }
        Ok(())
    }

    /// Notes that some addresses map this shared memory from now on, or none.
    pub(crate) fn set_mapping(&mut self, addresses: Range<u64>, shared: Option<SharedAddress>) {
        let overlapping = self.shared.extract_if(.., |range| range.within(&addresses).is_some());
        for old in Vec::from_iter(overlapping) {
            self.shared.extend(old.within(&(0..addresses.start)));
            self.shared.extend(old.within(&(addresses.end..u64::MAX)));
        }
        self.shared.extend(shared.map(|start| SharedRange { addresses, start }));
    }

    /// Notes that some addresses map the file with this path from now on, or none.
    pub(crate) fn set_path(&mut self, addresses: Range<u64>, path: Option<&str>) {
        let covered =
            self.paths.range(addresses.clone()).filter(|(_, (end, _))| *end <= addresses.end);
        for start in Vec::from_iter(covered.map(|(start, _)| *start)) {
            self.paths.remove(&start);
        }
        self.paths.extend(path.map(|path| (addresses.start, (addresses.end, path.into()))));
    }

    pub(crate) fn path_at(&self, address: u64) -> Option<&str> {
        let mut earlier = self.paths.range(..=address).rev();
        earlier.find(|(_, (end, _))| address < *end).map(|(_, (_, path))| &**path)
    }

    /// Returns the parts of the shared mappings that lie within some addresses.
    pub(crate) fn shared_within(&self, addresses: Range<u64>) -> impl Iterator<Item = SharedRange> {
        self.shared.iter().filter_map(move |range| range.within(&addresses))
    }

    pub(crate) fn backings(&self) -> impl Iterator<Item = Backing> {
        self.shared.iter().map(|range| range.start.backing)
    }

    pub(crate) fn shared_at(&self, address: u64) -> Option<SharedAddress> {
        self.shared_within(address..address.saturating_add(1)).next().map(|range| range.start)
    }

    /// Opens a file in the real process. The loader maps one library several times in a row, so that stays open.
    pub(crate) fn open_for_mapping(
        &mut self,
        tracee: &mut Tracee,
        source: &MappingSource<'_>,
    ) -> Result<(), Errno> {
        let host_file = match *source {
            MappingSource::Host(path) => Some(path.to_owned()),
            MappingSource::File { .. } | MappingSource::Segment { .. } => None,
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
            tracee
                .publish_clocks(clock.now(), std::array::from_fn(|id| clock.read(id as clockid_t)));
        }
    }

    /// Notes the uptime that the vDSO has reached, and returns whether reads have moved it there.
    pub(crate) fn follow_time(&mut self, uptime: u64) -> bool {
        self.published.as_mut().is_some_and(|published| published.advance_to(uptime))
    }

    /// Marks the clocks in the vDSO as stale.
    pub(crate) fn expire_time(&mut self) {
        self.published = None;
    }
}
