//! Reads and writes, on every kind of file.

use libc::{SEEK_CUR, SEEK_DATA, SEEK_END, SEEK_HOLE, SEEK_SET, SI_USER, SIGPIPE, c_int};
use nix::errno::Errno;

use super::durability::sync_file;
use crate::linux::{
    abi::{Buffer, Fd, MsgFlags, OFlag, SignalInfo, UserPtr},
    kernel::{
        file::{
            description::{Description, check_offset},
            interface::{Context, Direction, MAX_CHUNK_BYTES},
        },
        operations::{
            call::{Outcome, value},
            user_memory::total_length,
        },
        state::Kernel,
    },
};

/// The offset of `preadv` and `pwritev` that stands for the description's own.
const OWN_OFFSET: u64 = u64::MAX;

pub(crate) fn read(kernel: &mut Kernel, fd: Fd, start: UserPtr, length: usize) -> Outcome {
    read_buffers(kernel, fd, &[Buffer { start, length }], None)
}

pub(crate) fn pread64(
    kernel: &mut Kernel,
    fd: Fd,
    start: UserPtr,
    length: usize,
    offset: u64,
) -> Outcome {
    read_buffers(kernel, fd, &[Buffer { start, length }], Some(offset))
}

pub(crate) fn readv(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
) -> Outcome {
    preadv(kernel, fd, buffers, count, OWN_OFFSET)
}

pub(crate) fn preadv(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
    offset: u64,
) -> Outcome {
    let buffers = kernel.load_buffers(buffers, count)?;
    read_buffers(kernel, fd, &buffers, (offset != OWN_OFFSET).then_some(offset))
}

pub(crate) fn preadv2(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
    offset: u64,
    _high_offset: u64,
    flags: c_int,
) -> Outcome {
    if flags == 0 { preadv(kernel, fd, buffers, count, offset) } else { kernel.refuse_call() }
}

fn read_buffers(kernel: &mut Kernel, fd: Fd, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
    let description = kernel.description(fd)?;
    let limit = total_length(buffers);

    match kernel.with_context(|context| description.read(context, offset, limit)) {
        Ok(bytes) => kernel.scatter(buffers, 0, &bytes).and(value(bytes.len())),
        Err(Errno::EAGAIN) => kernel.block(&description, Direction::Input, MsgFlags::empty()),
        Err(error) => Err(error),
    }
}

pub(crate) fn write(kernel: &mut Kernel, fd: Fd, start: UserPtr, length: usize) -> Outcome {
    write_buffers(kernel, fd, &[Buffer { start, length }], None)
}

pub(crate) fn pwrite64(
    kernel: &mut Kernel,
    fd: Fd,
    start: UserPtr,
    length: usize,
    offset: u64,
) -> Outcome {
    write_buffers(kernel, fd, &[Buffer { start, length }], Some(offset))
}

pub(crate) fn writev(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
) -> Outcome {
    pwritev(kernel, fd, buffers, count, OWN_OFFSET)
}

pub(crate) fn pwritev(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
    offset: u64,
) -> Outcome {
    let buffers = kernel.load_buffers(buffers, count)?;
    write_buffers(kernel, fd, &buffers, (offset != OWN_OFFSET).then_some(offset))
}

pub(crate) fn pwritev2(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: UserPtr<Buffer>,
    count: usize,
    offset: u64,
    _high_offset: u64,
    flags: c_int,
) -> Outcome {
    if flags == 0 { pwritev(kernel, fd, buffers, count, offset) } else { kernel.refuse_call() }
}

fn write_buffers(kernel: &mut Kernel, fd: Fd, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
    let description = kernel.description(fd)?;
    if !description.is_writable() {
        return Err(Errno::EBADF);
    }
    if offset.is_some() && !description.file().is_seekable() {
        return Err(Errno::ESPIPE);
    }
    let put = |context: &mut Context<'_>, bytes| description.write(context, offset, bytes);
    let Some(file) = description.own_file() else {
        return write_stream(kernel, &description, buffers, MsgFlags::empty(), put);
    };

    // Only the first attempt writes. A later one continues the wait for the disk.
    let length = total_length(buffers);
    if kernel.progress().parked.is_none() {
        let bytes = kernel.gather(buffers, 0, length)?;
        kernel.with_context(|context| put(context, bytes))?;
    }

    if description.flags().contains(OFlag::O_DSYNC) {
        sync_file(kernel, &file, length)
    } else {
        value(length)
    }
}

/// Writes as much as `put` takes, and waits for space for the rest if the call blocks.
pub(super) fn write_stream(
    kernel: &mut Kernel,
    description: &Description,
    buffers: &[Buffer],
    flags: MsgFlags,
    mut put: impl FnMut(&mut Context<'_>, Vec<u8>) -> Result<usize, Errno>,
) -> Outcome {
    let length = total_length(buffers);

    loop {
        // An earlier attempt may have written a part, which must not be sent twice.
        let done = kernel.progress().transferred;
        let bytes = kernel.gather(buffers, done, (length - done).min(MAX_CHUNK_BYTES))?;

        match kernel.with_context(|context| put(context, bytes)) {
            Ok(count) if done + count == length => return value(length),
            Ok(count) => kernel.progress().transferred += count,
            Err(Errno::EAGAIN) => {
                description.count_short_write();
                return kernel.block(description, Direction::Output, flags);
            }
            // The bytes that were written count, and the next call meets the error.
            Err(_) if done > 0 => return value(done),
            Err(error) => {
                if error == Errno::EPIPE && !flags.contains(MsgFlags::MSG_NOSIGNAL) {
                    let info = SignalInfo::new(SIGPIPE, SI_USER, kernel.tasks.process_id());
                    kernel.signal_thread(kernel.tasks.thread_id(), info);
                }
                return Err(error);
            }
        }
    }
}

pub(crate) fn sendfile(
    kernel: &mut Kernel,
    to: Fd,
    from: Fd,
    offset: UserPtr<u64>,
    limit: usize,
) -> Outcome {
    let target = kernel.description(to)?;
    let source = kernel.description(from)?;
    if !target.is_writable() {
        return Err(Errno::EBADF);
    }

    // The source is read at an explicit offset, so that it moves only by what the target takes.
    let at = kernel.load_optional(offset)?.unwrap_or(source.offset());
    let bytes =
        kernel.with_context(|context| source.read(context, Some(at), limit.min(MAX_CHUNK_BYTES)));
    let bytes = bytes.map_err(|_| Errno::EINVAL)?;

    let length = bytes.len();
    let sent = kernel.with_context(|context| target.write(context, None, bytes));
    if sent != Ok(length) {
        target.count_short_write();
    }
    if sent == Err(Errno::EAGAIN) {
        return kernel.block(&target, Direction::Output, MsgFlags::empty());
    }

    let count = sent? as u64;
    if offset.is_null() {
        source.set_offset(at + count);
    }
    kernel.store(offset, &(at + count)).and(value(count))
}

pub(crate) fn lseek(kernel: &mut Kernel, fd: Fd, distance: i64, whence: c_int) -> Outcome {
    let description = kernel.description(fd)?;
    let length = description.status()?.length();
    if !description.file().is_seekable() {
        return Err(Errno::ESPIPE);
    }

    // No file has holes, so its data begins anywhere and its only hole is at its end.
    let offset = match whence {
        SEEK_DATA | SEEK_HOLE if distance.cast_unsigned() >= length => return Err(Errno::ENXIO),
        SEEK_SET | SEEK_DATA => u64::try_from(distance).ok(),
        SEEK_CUR => description.offset().checked_add_signed(distance),
        SEEK_END => length.checked_add_signed(distance),
        SEEK_HOLE => Some(length),
        _ => None,
    };

    let offset = check_offset(offset.ok_or(Errno::EINVAL)?)?;
    description.set_offset(offset);
    value(offset)
}
