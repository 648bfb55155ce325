//! The calls that move bytes between descriptors within the kernel, and the size of a pipe.

use std::rc::Rc;

use libc::{
    S_IFDIR, S_IFREG, S_IFSOCK, SPLICE_F_GIFT, SPLICE_F_MORE, SPLICE_F_MOVE, SPLICE_F_NONBLOCK,
};
use nix::errno::Errno;

use super::io::signal_broken_pipe;
use crate::{
    abi::{Fd, MsgFlags, OFlag, UserPtr},
    kernel::{
        channel::SharedChannel,
        file::{
            description::{Description, check_offset},
            interface::{Direction, MAX_CHUNK_BYTES},
        },
        routines::call::{OK, Outcome, value},
        state::Kernel,
    },
};

/// The flags that are only hints.
const HINTS: u32 = SPLICE_F_MOVE | SPLICE_F_MORE | SPLICE_F_GIFT;

/// The source or the target of a transfer.
struct Side {
    description: Rc<Description>,
    pipe: Option<SharedChannel>,
    /// The offset that the program gives in place of the description's own, and where it keeps that.
    offset: Option<u64>,
    offset_address: UserPtr<u64>,
}

impl Side {
    fn load(kernel: &mut Kernel, fd: Fd, offset_address: UserPtr<u64>) -> Result<Self, Errno> {
        let description = kernel.description(fd)?;
        let pipe = description.file().channel();
        if !offset_address.is_null() && !description.file().is_seekable() {
            return Err(if pipe.is_some() { Errno::ESPIPE } else { Errno::EINVAL });
        }

        let offset = kernel.load_optional(offset_address)?.map(check_offset).transpose()?;
        Ok(Self { description, pipe, offset, offset_address })
    }

    fn has_flag(&self, flag: OFlag) -> bool {
        self.description.flags().contains(flag)
    }

    fn position(&self) -> u64 {
        self.offset.unwrap_or(self.description.offset())
    }

    /// Moves the program's offset, if it has given one, and returns the count as the call's result.
    fn advance(&self, kernel: &mut Kernel, count: usize) -> Outcome {
        if let Some(offset) = self.offset {
            kernel.store(self.offset_address, &(offset + count as u64))?;
        }
        value(count)
    }

    fn write(&self, kernel: &mut Kernel, bytes: Vec<u8>) -> Result<usize, Errno> {
        // On this error, programs fall back to `write`.
        if self.has_flag(OFlag::O_DSYNC) {
            return kernel
                .recorder
                .refuse("a copy within the kernel to a file with O_SYNC", Errno::EINVAL);
        }
        kernel.with_context(|context| self.description.write(context, self.offset, bytes))
    }

    /// Handles an error of this side, and waits if it is not ready.
    fn stall(
        &self,
        kernel: &mut Kernel,
        error: Errno,
        direction: Direction,
        flags: MsgFlags,
    ) -> Outcome {
        if error == Errno::EPIPE {
            signal_broken_pipe(kernel, &self.description);
        }
        if error != Errno::EAGAIN {
            return Err(error);
        }

        if matches!(direction, Direction::Output) {
            self.description.count_short_write();
        }
        // The flag of the call concerns only its pipes.
        let flags = if self.pipe.is_some() { flags } else { MsgFlags::empty() };
        kernel.block(&self.description, direction, flags)
    }
}

struct Transfer {
    source: Side,
    target: Side,
    limit: usize,
    flags: MsgFlags,
}

impl Transfer {
    fn new(source: Side, target: Side, limit: usize, flags: u32) -> Result<Self, Errno> {
        let flags = match flags & !HINTS {
            0 => MsgFlags::empty(),
            SPLICE_F_NONBLOCK => MsgFlags::MSG_DONTWAIT,
            _ => return Err(Errno::EINVAL),
        };
        if !source.description.is_readable() || !target.description.is_writable() {
            return Err(Errno::EBADF);
        }
        Ok(Self { source, target, limit: limit.min(MAX_CHUNK_BYTES), flags })
    }

    fn between_pipes(&self, kernel: &mut Kernel, moves: bool) -> Outcome {
        let pipes = self.source.pipe.as_ref().zip(self.target.pipe.as_ref());
        let (from, to) = pipes.filter(|(from, to)| !Rc::ptr_eq(from, to)).ok_or(Errno::EINVAL)?;
        let flags = if self.source.has_flag(OFlag::O_NONBLOCK) {
            MsgFlags::MSG_DONTWAIT
        } else {
            self.flags
        };

        let copied = from.borrow_mut().transfer(&mut to.borrow_mut(), self.limit, moves);
        match copied {
            Ok(count) => {
                kernel.threads.notify();
                value(count)
            }
            Err(error) => self.target.stall(kernel, error, Direction::Output, flags),
        }
    }

    fn drain(&self, kernel: &mut Kernel, pipe: &SharedChannel) -> Outcome {
        if self.target.has_flag(OFlag::O_APPEND) {
            return Err(Errno::EINVAL);
        }

        // The bytes stay in the pipe until the target has taken them.
        let peeked = pipe.borrow().peek(self.limit);
        let bytes = match peeked {
            Ok(bytes) if bytes.is_empty() => return OK,
            Ok(bytes) => bytes,
            Err(error) => return self.source.stall(kernel, error, Direction::Input, self.flags),
        };
        let length = bytes.len();
        let count = match self.target.write(kernel, bytes) {
            Ok(count) => count,
            Err(error) => return self.target.stall(kernel, error, Direction::Output, self.flags),
        };

        if count < length {
            self.target.description.count_short_write();
        }
        pipe.borrow_mut().consume(count);
        kernel.threads.notify();
        self.target.advance(kernel, count)
    }

    fn fill(&self, kernel: &mut Kernel, pipe: &SharedChannel) -> Outcome {
        let source = &self.source.description;
        if !source.file().is_seekable() && source.status()?.kind() != S_IFSOCK {
            return Err(Errno::EINVAL);
        }

        let space = pipe.borrow().space();
        let limit = match space {
            Ok(space) => space.min(self.limit),
            Err(error) => return self.target.stall(kernel, error, Direction::Output, self.flags),
        };
        let bytes = match kernel
            .with_context(|context| source.read(context, self.source.offset, limit))
        {
            Ok(bytes) => bytes,
            Err(error) => return self.source.stall(kernel, error, Direction::Input, self.flags),
        };

        pipe.borrow_mut().append(&bytes, false);
        kernel.threads.notify();
        self.source.advance(kernel, bytes.len())
    }

    fn between_files(&self, kernel: &mut Kernel) -> Outcome {
        let Self { source, target, .. } = self;
        if target.has_flag(OFlag::O_APPEND) {
            return Err(Errno::EBADF);
        }
        let files = source.description.own_file().zip(target.description.own_file());
        let (from, to) =
            files.filter(|(from, to)| from.key.mount == to.key.mount).ok_or(Errno::EXDEV)?;

        // The source is read at an explicit offset, so that it moves only by what the target takes.
        let at = source.position();
        let bytes = kernel
            .with_context(|context| source.description.read(context, Some(at), self.limit))?;
        if bytes.is_empty() {
            return OK;
        }
        if from.key == to.key && at.abs_diff(target.position()) < bytes.len() as u64 {
            return Err(Errno::EINVAL);
        }

        let count = target.write(kernel, bytes)?;
        if source.offset.is_none() {
            source.description.set_offset(at + count as u64);
        }
        source.advance(kernel, count)?;
        target.advance(kernel, count)
    }
}

pub(crate) fn splice(
    kernel: &mut Kernel,
    from: Fd,
    from_offset: UserPtr<u64>,
    to: Fd,
    to_offset: UserPtr<u64>,
    limit: usize,
    flags: u32,
) -> Outcome {
    if limit == 0 {
        return OK;
    }

    let source = Side::load(kernel, from, from_offset)?;
    let target = Side::load(kernel, to, to_offset)?;
    let transfer = Transfer::new(source, target, limit, flags)?;
    match (&transfer.source.pipe, &transfer.target.pipe) {
        (Some(_), Some(_)) => transfer.between_pipes(kernel, true),
        (Some(pipe), None) => transfer.drain(kernel, pipe),
        (None, Some(pipe)) => transfer.fill(kernel, pipe),
        (None, None) => Err(Errno::EINVAL),
    }
}

pub(crate) fn tee(kernel: &mut Kernel, from: Fd, to: Fd, limit: usize, flags: u32) -> Outcome {
    if limit == 0 {
        return OK;
    }

    let source = Side::load(kernel, from, UserPtr::NULL)?;
    let target = Side::load(kernel, to, UserPtr::NULL)?;
    Transfer::new(source, target, limit, flags)?.between_pipes(kernel, false)
}

pub(crate) fn copy_file_range(
    kernel: &mut Kernel,
    from: Fd,
    from_offset: UserPtr<u64>,
    to: Fd,
    to_offset: UserPtr<u64>,
    limit: usize,
    flags: u32,
) -> Outcome {
    for description in [kernel.description(from)?, kernel.description(to)?] {
        match description.status()?.kind() {
            S_IFREG if flags == 0 => {}
            S_IFDIR => return Err(Errno::EISDIR),
            _ => return Err(Errno::EINVAL),
        }
    }

    let source = Side::load(kernel, from, from_offset)?;
    let target = Side::load(kernel, to, to_offset)?;
    Transfer::new(source, target, limit, flags)?.between_files(kernel)
}

/// Handles `F_GETPIPE_SZ`, or with a size `F_SETPIPE_SZ`.
pub(super) fn pipe_size(
    kernel: &mut Kernel,
    description: &Description,
    size: Option<u32>,
) -> Outcome {
    let pipe = description.file().channel().ok_or(Errno::EBADF)?;
    if let Some(size) = size {
        pipe.borrow_mut().resize(size)?;
        kernel.threads.notify();
    }
    value(pipe.borrow().capacity())
}
