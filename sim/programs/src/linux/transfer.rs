//! Reads and writes, on every kind of descriptor.

use std::os::unix::fs::FileExt as _;

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::{u64_at, words},
    memory::{Buffer, total_length},
    namespace::errno_of,
    object::{Description, Device, Object},
    pipe::Chunk,
    state::{Outcome, Supervisor, Wait, value},
};

/// The maximum output of one start of a program.
const MAX_LOG_BYTES: usize = 16 << 20;
/// The most bytes that one attempt moves to or from a stream or a device.
pub(super) const MAX_CHUNK_BYTES: usize = 256 << 10;

impl Supervisor {
    /// Waits for a description that is not ready, unless the call must not. `option` names the socket's timeout.
    pub(super) fn block(
        &mut self,
        description: &Description,
        flags: c_int,
        option: c_int,
    ) -> Outcome {
        // A call that cannot wait, or times out, still reports the bytes that it has moved.
        let transferred = self.thread().progress.transferred;
        let unfinished = if transferred > 0 { value(transferred) } else { Err(Errno::EAGAIN) };
        if description.has_flag(O_NONBLOCK) || flags & MSG_DONTWAIT != 0 {
            return unfinished;
        }

        let timeout = match &*description.object.borrow() {
            Object::Socket(socket) => socket.timeout(option),
            _ => None,
        };
        self.wait(Wait::Change, timeout, unfinished)
    }

    /// Handles all forms of `read`. Without an `offset` the description's own applies, and moves.
    pub(super) fn read(&mut self, fd: c_int, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
        let description = self.description(fd)?;
        if matches!(*description.object.borrow(), Object::Socket(_)) && offset.is_none() {
            return self.receive_from(fd, buffers, 0, 0, 0);
        }

        match self.take_bytes(&description, total_length(buffers), offset) {
            Err(Errno::EAGAIN) => self.block(&description, 0, SO_RCVTIMEO),
            bytes => {
                let bytes = bytes?;
                self.scatter(buffers, 0, &bytes)?;
                value(bytes.len())
            }
        }
    }

    /// Reads from anything but a socket.
    fn take_bytes(
        &mut self,
        description: &Description,
        limit: usize,
        offset: Option<u64>,
    ) -> Result<Vec<u8>, Errno> {
        if !description.is_readable() {
            return Err(Errno::EBADF);
        }
        if offset.is_some_and(|offset| offset > i64::MAX as u64) {
            return Err(Errno::EINVAL);
        }

        let at = offset.unwrap_or(description.offset.get());
        let available = |length: u64| limit.min(length.saturating_sub(at) as usize);

        let bytes = match &mut *description.object.borrow_mut() {
            Object::File(file) => {
                self.read_file(file, at, available(file.inode.length().map_err(errno_of)?))?
            }
            Object::HostFile { file, .. } => {
                let mut bytes = vec![0; available(file.metadata().map_err(errno_of)?.len())];
                file.read_exact_at(&mut bytes, at).map_err(errno_of)?;
                bytes
            }
            Object::Text(text) => text.iter().skip(at as usize).take(limit).copied().collect(),
            Object::Directory(_) => return Err(Errno::EISDIR),
            Object::Device(Device::Null | Device::Log) => Vec::new(),
            Object::Device(Device::Zero) => vec![0; limit.min(MAX_CHUNK_BYTES)],
            Object::Device(Device::Random) => self.random_bytes(limit.min(MAX_CHUNK_BYTES)),
            _ if offset.is_some() => return Err(Errno::ESPIPE),
            stream => return self.take_event(stream, limit),
        };

        if offset.is_none() {
            description.offset.set(at + bytes.len() as u64);
        }
        Ok(bytes)
    }

    /// Reads from an object that has no offset.
    fn take_event(&mut self, object: &mut Object, limit: usize) -> Result<Vec<u8>, Errno> {
        let bytes = match object {
            Object::Pipe(endpoint) => endpoint.read(limit, false)?.bytes,
            _ if limit < 8 => return Err(Errno::EINVAL),
            Object::Counter { count: 0, .. } | Object::Watcher(_) => return Err(Errno::EAGAIN),
            Object::Counter { count, is_semaphore, .. } => {
                let taken = if *is_semaphore { 1 } else { *count };
                *count -= taken;
                words(&[taken])
            }
            Object::Timer(timer) if timer.expirations == 0 => return Err(Errno::EAGAIN),
            Object::Timer(timer) => words(&[std::mem::take(&mut timer.expirations)]),
            Object::Signals { set, taken } if limit >= size_of::<signalfd_siginfo>() => {
                let bytes = self.read_signal(*set)?;
                *taken += 1;
                bytes
            }
            _ => return Err(Errno::EINVAL),
        };

        // A writer may wait for the space.
        if matches!(object, Object::Pipe(_)) {
            self.notify();
        }
        Ok(bytes)
    }

    /// Handles all forms of `write`. Without an `offset` the description's own applies, and moves.
    pub(super) fn write(&mut self, fd: c_int, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
        let description = self.description(fd)?;
        if !description.is_writable() {
            return Err(Errno::EBADF);
        }
        if description.own_file().is_some() {
            return self.write_durably(&description, buffers, offset);
        }
        if offset.is_some() && !matches!(*description.object.borrow(), Object::Device(_)) {
            return Err(Errno::ESPIPE);
        }

        self.write_stream(&description, buffers, 0, |supervisor, bytes| {
            supervisor.put_bytes(&description, bytes)
        })
    }

    /// Writes to a file, and waits for the disk if it was opened with `O_SYNC` or `O_DSYNC`.
    fn write_durably(
        &mut self,
        description: &Description,
        buffers: &[Buffer],
        offset: Option<u64>,
    ) -> Outcome {
        // Only the first attempt writes. A later one continues the wait for the disk.
        let length = total_length(buffers);
        if self.thread().progress.parked.is_none() {
            let bytes = self.gather(buffers, 0, length)?;
            self.write_file(description, offset, &bytes)?;
        }

        match description.own_file().filter(|_| description.has_flag(O_DSYNC)) {
            Some(file) => self.sync_file(&file, length),
            None => value(length),
        }
    }

    /// Writes as much as `put` takes, and waits for space for the rest if the call blocks.
    pub(super) fn write_stream(
        &mut self,
        description: &Description,
        buffers: &[Buffer],
        flags: c_int,
        mut put: impl FnMut(&mut Self, Vec<u8>) -> Result<usize, Errno>,
    ) -> Outcome {
        let length = total_length(buffers);

        loop {
            // An earlier attempt may have written a part, which must not be sent twice.
            let done = self.thread().progress.transferred;
            let bytes = self.gather(buffers, done, (length - done).min(MAX_CHUNK_BYTES))?;

            match put(self, bytes) {
                Ok(count) if done + count == length => return value(length),
                Ok(count) => self.thread().progress.transferred += count,
                Err(Errno::EAGAIN) => {
                    description.short_writes.update(|count| count + 1);
                    return self.block(description, flags, SO_SNDTIMEO);
                }
                // The bytes that were written count, and the next call meets the error.
                Err(_) if done > 0 => return value(done),
                Err(error) => {
                    if error == Errno::EPIPE && flags & MSG_NOSIGNAL == 0 {
                        self.raise_broken_pipe();
                    }
                    return Err(error);
                }
            }
        }
    }

    /// Writes the bytes that fit to anything but a file, and returns their number.
    fn put_bytes(&mut self, description: &Description, bytes: Vec<u8>) -> Result<usize, Errno> {
        let length = bytes.len();
        let count = match &mut *description.object.borrow_mut() {
            Object::Socket(socket) => {
                return self.send_chunk(socket, Chunk { bytes, passed: Vec::new() }, None);
            }
            Object::Device(Device::Log) => return self.log(&bytes).and(Ok(length)),
            Object::Device(_) => return Ok(length),
            Object::Pipe(endpoint) => endpoint.write(Chunk { bytes, passed: Vec::new() })?,
            Object::Counter { count, edges, .. } if length == 8 => {
                *count = count
                    .checked_add(u64_at(&bytes, 0))
                    .filter(|sum| *sum < u64::MAX)
                    .ok_or(Errno::EAGAIN)?;
                *edges += 1;
                length
            }
            _ => return Err(Errno::EINVAL),
        };

        self.notify();
        Ok(count)
    }

    fn log(&mut self, bytes: &[u8]) -> Result<(), Errno> {
        self.log_bytes += bytes.len();
        if self.log_bytes > MAX_LOG_BYTES {
            return self.exceed(format!(
                "has written more than {} MiB of output; lower its log level",
                MAX_LOG_BYTES >> 20
            ));
        }
        self.step.log.extend(bytes);
        Ok(())
    }

    pub(super) fn send_file(
        &mut self,
        to: c_int,
        from: c_int,
        offset_address: u64,
        limit: u64,
    ) -> Outcome {
        let target = self.description(to)?;
        let source = self.description(from)?;
        if !target.is_writable() {
            return Err(Errno::EBADF);
        }

        // The source is read at an explicit offset, so that it moves only by what the target takes.
        let at =
            if offset_address == 0 { source.offset.get() } else { self.load_word(offset_address)? };
        let bytes = self
            .take_bytes(&source, (limit as usize).min(MAX_CHUNK_BYTES), Some(at))
            .map_err(|_| Errno::EINVAL)?;

        let length = bytes.len();
        let sent = if target.own_file().is_some() {
            self.write_file(&target, None, &bytes).and(Ok(length))
        } else {
            self.put_bytes(&target, bytes)
        };

        if sent != Ok(length) {
            target.short_writes.update(|count| count + 1);
        }
        if sent == Err(Errno::EAGAIN) {
            return self.block(&target, 0, SO_SNDTIMEO);
        }

        let count = sent?;
        if offset_address == 0 {
            source.offset.set(at + count as u64);
        }
        self.store(offset_address, &words(&[at + count as u64]))?;
        value(count)
    }

    /// Writes to the standard input of a client program, and returns the number of bytes that fit.
    pub(crate) fn write_input(&mut self, bytes: &[u8]) -> usize {
        let chunk = Chunk { bytes: bytes.to_vec(), passed: Vec::new() };
        self.input.as_ref().and_then(|input| input.write(chunk).ok()).unwrap_or(0)
    }

    /// Removes what a client program has written to its standard output.
    pub(crate) fn read_output(&mut self) -> Vec<u8> {
        let chunk =
            self.output.as_ref().and_then(|output| output.read(MAX_CHUNK_BYTES, false).ok());
        chunk.unwrap_or_default().bytes
    }
}
