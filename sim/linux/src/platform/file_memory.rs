//! The real memory behind the mappings of one of a node's files.

use std::{io, ops::Range};

use super::{cache::Session, processes::Handle, shared_memory::SharedMemory};
use crate::abi::errno_of;

pub(crate) struct FileMemory {
    session: Session,
    pub(super) handle: Handle,
}

impl FileMemory {
    /// Creates memory that is all zeros.
    pub(crate) fn new(session: &Session, length: u64) -> io::Result<Self> {
        let handle = session.new_handle();
        session.ask((handle, length), |real, &(handle, length)| {
            SharedMemory::new(length)
                .map(|memory| drop(real.memories.insert(handle, memory)))
                .map_err(errno_of)
        })?;
        Ok(Self { session: session.clone(), handle })
    }

    pub(crate) fn set_length(&self, length: u64) -> io::Result<()> {
        Ok(self.session.ask((self.handle, length), |real, (handle, length)| {
            real.memories[handle].set_length(*length).map_err(errno_of)
        })?)
    }

    pub(crate) fn read(&self, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        Ok(self.session.read((self.handle, at), bytes, |real, (handle, at), length| {
            let mut bytes = vec![0; length];
            real.memories[handle].read(*at, &mut bytes).map(|()| bytes).map_err(errno_of)
        })?)
    }

    /// Returns ranges outside which all bytes are zeros. The host decides how many zeros they include, so nothing that a
    /// program sees may depend on that.
    pub(crate) fn touched_ranges(&self) -> io::Result<Vec<Range<u64>>> {
        let ranges = self.session.peek(self.handle, |real, handle| {
            real.memories[handle].touched_ranges().map_err(errno_of)
        })?;
        self.session.charge(size_of_val(&*ranges));
        Ok(ranges)
    }

    pub(crate) fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        Ok(self.session.ask((self.handle, at, bytes.to_vec()), |real, (handle, at, bytes)| {
            real.memories[handle].write(*at, bytes).map_err(errno_of)
        })?)
    }
}

impl Drop for FileMemory {
    fn drop(&mut self) {
        self.session.post(self.handle, |real, handle| drop(real.memories.remove(handle)));
    }
}
