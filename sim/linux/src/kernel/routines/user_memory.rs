//! The arguments and the results of calls in the program's memory. All their bytes join the hash.

use libc::{MAP_ANONYMOUS, MAP_PRIVATE, PATH_MAX, PROT_READ, PROT_WRITE, c_int};
use nix::errno::Errno;
use syscalls::Sysno;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::call::{OK, Outcome};
use crate::{
    abi::{Address, Buffer, PAGE_BYTES, PathPtr, Time, UserPtr, c_string, path_text},
    kernel::state::Kernel,
    platform::Tracee,
};

/// The maximum number of bytes that one call moves. A longer read or write is short.
const MAX_TRANSFER_BYTES: usize = 64 << 20;
const MAX_BUFFERS: usize = 1_024;
const MAX_ARGUMENTS: usize = 1 << 18;
/// The number of bytes of a path that are read at once.
const PATH_CHUNK_BYTES: usize = 256;

pub(crate) fn total_length(buffers: &[Buffer]) -> usize {
    let total = buffers.iter().map(|buffer| buffer.length).fold(0, usize::saturating_add);
    total.min(MAX_TRANSFER_BYTES)
}

/// Returns the parts of some buffers that follow their first `skipped` bytes.
fn after(buffers: &[Buffer], mut skipped: usize) -> impl Iterator<Item = Buffer> {
    buffers.iter().map(move |buffer| {
        let offset = skipped.min(buffer.length);
        skipped -= offset;
        Buffer { start: buffer.start.at(offset), length: buffer.length - offset }
    })
}

/// Reads a string without its zero byte, and leaves the hash as it is.
pub(super) fn read_c_string(tracee: &Tracee, from: PathPtr) -> Result<Vec<u8>, Errno> {
    let mut text = Vec::new();
    let mut chunk = [0; PATH_CHUNK_BYTES];
    while text.len() < PATH_MAX as usize {
        // The next page may be unmapped.
        let next = from.address().wrapping_add(text.len() as u64);
        let chunk = &mut chunk[..PATH_CHUNK_BYTES.min((PAGE_BYTES - next % PAGE_BYTES) as usize)];
        tracee.read(next, chunk)?;

        text.extend(chunk.iter().take_while(|byte| **byte != 0));
        if chunk.contains(&0) {
            return Ok(text);
        }
    }
    Err(Errno::ENAMETOOLONG)
}

impl Kernel {
    fn copy_in(&mut self, from: UserPtr, bytes: &mut [u8]) -> Result<(), Errno> {
        let thread = self.threads.thread();
        thread.tracee.read(from.address(), bytes)?;
        if let Some(call) = &mut thread.traced_call {
            call.transfers.loaded.add(from.address(), bytes);
        }

        self.recorder.hash(bytes);
        Ok(())
    }

    fn copy_out(&mut self, to: UserPtr, bytes: &[u8]) -> Result<(), Errno> {
        let thread = self.threads.thread();
        if !bytes.is_empty() {
            self.recorder.hash(bytes);
            thread.tracee.write(to.address(), bytes)?;
        }

        if let Some(call) = &mut thread.traced_call {
            call.transfers.stored.add(to.address(), bytes);
        }
        Ok(())
    }

    pub(crate) fn load<T: FromBytes + IntoBytes>(&mut self, from: UserPtr<T>) -> Result<T, Errno> {
        let mut loaded = T::new_zeroed();
        self.copy_in(from.cast(), loaded.as_mut_bytes())?;
        Ok(loaded)
    }

    /// Reads a value, unless its address is null.
    pub(crate) fn load_optional<T: FromBytes + IntoBytes>(
        &mut self,
        from: UserPtr<T>,
    ) -> Result<Option<T>, Errno> {
        if from.is_null() { Ok(None) } else { self.load(from).map(Some) }
    }

    pub(crate) fn load_array<T: FromBytes + IntoBytes + Clone>(
        &mut self,
        from: UserPtr<T>,
        count: usize,
    ) -> Result<Vec<T>, Errno> {
        if count > MAX_TRANSFER_BYTES / size_of::<T>() {
            return Err(Errno::EINVAL);
        }

        let mut loaded = vec![T::new_zeroed(); count];
        self.copy_in(from.cast(), loaded.as_mut_bytes())?;
        Ok(loaded)
    }

    pub(crate) fn load_path(&mut self, from: PathPtr) -> Result<String, Errno> {
        Ok(path_text(&self.load_c_string(from)?))
    }

    pub(crate) fn load_c_string(&mut self, from: PathPtr) -> Result<Vec<u8>, Errno> {
        let text = read_c_string(&self.threads.thread().tracee, from)?;
        self.recorder.hash(&text);
        Ok(text)
    }

    /// Reads a time in nanoseconds, unless its address is null.
    pub(crate) fn load_time<const UNIT_NS: u64>(
        &mut self,
        from: UserPtr<Time<UNIT_NS>>,
    ) -> Result<Option<u64>, Errno> {
        match self.load_optional(from)? {
            Some(time) if time.is_negative() => Err(Errno::EINVAL),
            // Only a `timeval` may have more than a second in its fraction.
            Some(time) if UNIT_NS == 1 && !time.is_normalized() => Err(Errno::EINVAL),
            time => Ok(time.map(Time::as_nanos)),
        }
    }

    pub(crate) fn load_address(
        &mut self,
        from: UserPtr<Address>,
        length: u32,
    ) -> Result<Address, Errno> {
        let length = length as usize;
        if !(size_of::<libc::sa_family_t>()..=size_of::<libc::sockaddr_storage>()).contains(&length)
        {
            return Err(Errno::EINVAL);
        }
        Address::parse(&self.load_array(from.cast(), length)?)
    }

    pub(crate) fn load_buffers(
        &mut self,
        from: UserPtr<Buffer>,
        count: usize,
    ) -> Result<Vec<Buffer>, Errno> {
        if count > MAX_BUFFERS { Err(Errno::EINVAL) } else { self.load_array(from, count) }
    }

    /// Reads the capacity of a buffer for a result.
    pub(crate) fn load_capacity(&mut self, from: UserPtr<c_int>) -> Result<usize, Errno> {
        usize::try_from(self.load(from)?).map_err(|_| Errno::EINVAL)
    }

    /// Reads up to `limit` bytes of some buffers, after their first `skipped`.
    pub(crate) fn gather(
        &mut self,
        buffers: &[Buffer],
        skipped: usize,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        let mut bytes = Vec::new();
        for buffer in after(buffers, skipped) {
            bytes.extend(self.load_array(buffer.start, buffer.length.min(limit - bytes.len()))?);
        }
        Ok(bytes)
    }

    /// Writes bytes to some buffers, after their first `skipped`.
    pub(crate) fn scatter(
        &mut self,
        buffers: &[Buffer],
        skipped: usize,
        mut bytes: &[u8],
    ) -> Result<(), Errno> {
        for buffer in after(buffers, skipped) {
            let (part, rest) = bytes.split_at(bytes.len().min(buffer.length));
            self.copy_out(buffer.start, part)?;
            bytes = rest;
        }
        Ok(())
    }

    pub(crate) fn store<T: IntoBytes + Immutable>(
        &mut self,
        to: UserPtr<T>,
        result: &T,
    ) -> Outcome {
        self.store_array(to, std::slice::from_ref(result))
    }

    pub(crate) fn store_array<T: IntoBytes + Immutable>(
        &mut self,
        to: UserPtr<T>,
        results: &[T],
    ) -> Outcome {
        self.copy_out(to.cast(), results.as_bytes()).and(OK)
    }

    /// Writes a result, unless its address is null.
    pub(crate) fn store_optional<T: IntoBytes + Immutable>(
        &mut self,
        to: UserPtr<T>,
        result: &T,
    ) -> Outcome {
        if to.is_null() { OK } else { self.store(to, result) }
    }

    /// Reads the pointers of a list for `execve`.
    pub(crate) fn load_pointers(&mut self, list: UserPtr<PathPtr>) -> Result<Vec<PathPtr>, Errno> {
        let mut pointers: Vec<PathPtr> = Vec::new();
        while pointers.len() < MAX_ARGUMENTS {
            let next: PathPtr =
                self.load_optional(list.at(size_of_val(&*pointers)))?.unwrap_or_default();
            if next.is_null() {
                return Ok(pointers);
            }
            pointers.push(next);
        }
        Err(Errno::E2BIG)
    }

    /// Builds a list for `execve` in new memory, of some strings and of `others` that the process already has.
    pub(crate) fn store_strings(
        &mut self,
        strings: &[String],
        others: &[PathPtr],
    ) -> Result<UserPtr<PathPtr>, Errno> {
        let pointer_bytes = size_of::<PathPtr>() * (strings.len() + others.len() + 1);
        let length = pointer_bytes + strings.iter().map(|text| text.len() + 1).sum::<usize>();

        let hint = self.threads.process().memory.place_list(length as u64);
        let tracee = &mut self.threads.thread().tracee;
        let access = PROT_READ | PROT_WRITE;
        let flags = MAP_PRIVATE | MAP_ANONYMOUS;
        let mapping = [hint, length as u64, access as u64, flags as u64, u64::MAX, 0];
        let start = tracee.real_call(Sysno::mmap, &mapping)?.cast_unsigned();

        // The pointers come first, and end with null.
        let mut pointers = Vec::new();
        let mut texts = Vec::new();
        for text in strings {
            pointers.push(PathPtr::new(start + (pointer_bytes + texts.len()) as u64));
            texts.extend(c_string(text));
        }
        pointers.extend(others);
        pointers.push(UserPtr::NULL);

        tracee.write(start, &[pointers.as_bytes(), &texts].concat())?;
        Ok(UserPtr::new(start))
    }

    /// Writes a result that is cut to the capacity at `length`, and replaces that with its full length.
    pub(crate) fn store_sized(
        &mut self,
        to: UserPtr,
        length: UserPtr<c_int>,
        bytes: &[u8],
    ) -> Outcome {
        if to.is_null() || length.is_null() {
            return OK;
        }

        let capacity = self.load_capacity(length)?;
        self.store_array(to, &bytes[..bytes.len().min(capacity)])?;
        self.store(length, &(bytes.len() as c_int))
    }
}
