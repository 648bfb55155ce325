//! Reads and writes, on every kind of file.

use libc::{
    RWF_DSYNC, RWF_HIPRI, RWF_NOWAIT, RWF_SYNC, SEEK_CUR, SEEK_DATA, SEEK_END, SEEK_HOLE, SEEK_SET,
    SI_USER, SIGPIPE, c_int,
};
use nix::errno::Errno;

use super::{durability::sync_files, terminal::End};
use crate::{
    abi::{Buffer, EpollFlags, Fd, MsgFlags, OFlag, SignalInfo, UserPtr, errno_of},
    kernel::{
        file::{
            description::{Description, check_offset},
            interface::{Context, Direction, MAX_CHUNK_BYTES},
            regular::TextFile,
            thread_name::ThreadName,
        },
        routines::{
            call::{Outcome, value},
            user_memory::total_length,
        },
        socket::state::Socket,
        state::Kernel,
        threads::thread::{MAX_NAME_BYTES, Progress},
    },
};

/// The offset of `preadv` and `pwritev` that stands for the description's own.
const OWN_OFFSET: u64 = u64::MAX;
/// The multiple that `O_DIRECT` requires of offsets, addresses and lengths.
const DIRECT_ALIGNMENT: u64 = 512;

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
    // A read of a file never waits here.
    let is_file = kernel.description(fd)?.file().is_seekable();
    if flags & !RWF_HIPRI != 0 && !(is_file && flags == RWF_NOWAIT) {
        return kernel
            .recorder
            .refuse(format_args!("the flags {flags} of preadv2"), Errno::ENOTSUP);
    }
    preadv(kernel, fd, buffers, count, offset)
}

fn read_buffers(kernel: &mut Kernel, fd: Fd, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
    offset.map(check_offset).transpose()?;
    let description = kernel.description(fd)?;
    let limit = total_length(buffers);
    if let Some(slave) = End::slave_of(&description).filter(|_| offset.is_none()) {
        return slave.read(kernel, &description, buffers);
    }

    // A read beyond the end of the file finds that, even if it is not aligned.
    if let Err(error) = check_alignment(&description, buffers, offset)
        && offset.unwrap_or(description.offset()) < description.status()?.length()
    {
        return Err(error);
    }

    match kernel.with_context(|context| description.read(context, offset, limit)) {
        Ok(bytes) => kernel.scatter(buffers, 0, &bytes).and(value(bytes.len())),
        Err(Errno::EAGAIN) => kernel.block(&description, Direction::Input, MsgFlags::empty()),
        Err(error) => Err(error),
    }
}

pub(crate) fn write(kernel: &mut Kernel, fd: Fd, start: UserPtr, length: usize) -> Outcome {
    write_buffers(kernel, fd, &[Buffer { start, length }], None, OFlag::empty())
}

pub(crate) fn pwrite64(
    kernel: &mut Kernel,
    fd: Fd,
    start: UserPtr,
    length: usize,
    offset: u64,
) -> Outcome {
    write_buffers(kernel, fd, &[Buffer { start, length }], Some(offset), OFlag::empty())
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
    pwritev2(kernel, fd, buffers, count, offset, 0, 0)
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
    if flags & !(RWF_HIPRI | RWF_DSYNC | RWF_SYNC) != 0 {
        return kernel
            .recorder
            .refuse(format_args!("the flags {flags} of pwritev2"), Errno::ENOTSUP);
    }

    let buffers = kernel.load_buffers(buffers, count)?;
    let sync = if flags & (RWF_DSYNC | RWF_SYNC) == 0 { OFlag::empty() } else { OFlag::O_DSYNC };
    write_buffers(kernel, fd, &buffers, (offset != OWN_OFFSET).then_some(offset), sync)
}

/// Handles all forms of `write`. `flags` apply in addition to those of the description.
fn write_buffers(
    kernel: &mut Kernel,
    fd: Fd,
    buffers: &[Buffer],
    offset: Option<u64>,
    flags: OFlag,
) -> Outcome {
    offset.map(check_offset).transpose()?;
    let description = kernel.description(fd)?;
    if !description.is_writable() {
        return Err(Errno::EBADF);
    }
    if offset.is_some() && !description.file().is_seekable() {
        return Err(Errno::ESPIPE);
    }
    if let Some(mut file) = description.downcast::<ThreadName>() {
        return rename_thread(kernel, &mut file, buffers);
    }
    if let Some(outcome) = End::slave_of(&description).and_then(|slave| slave.check_write(kernel)) {
        return outcome;
    }

    let put = |context: &mut Context<'_>, bytes| description.write(context, offset, bytes);
    let Some(file) = description.own_file() else {
        return write_stream(kernel, &description, buffers, MsgFlags::empty(), put);
    };

    // Only the first attempt writes. A later one continues the wait for the disk.
    let flags = flags | description.flags();
    if kernel.progress().parked.is_none() {
        let appends = flags.contains(OFlag::O_APPEND);
        let at = if appends {
            file.inode.length().map_err(errno_of)?
        } else {
            offset.unwrap_or(description.offset())
        };
        check_alignment(&description, buffers, Some(at))?;

        let bytes = kernel.gather(buffers, 0, total_length(buffers))?;
        let count = kernel.with_context(|context| put(context, bytes))?;
        kernel.progress().transferred = count;
        kernel.progress().end_offset = at + count as u64;
    }

    // A synchronous write covers only its own bytes.
    let Progress { transferred, end_offset, .. } = *kernel.progress();
    if !flags.contains(OFlag::O_DSYNC) || transferred == 0 {
        return value(transferred);
    }
    sync_files(kernel, &[(file, Some(end_offset - transferred as u64..end_offset))], transferred)
}

/// Handles a write to a thread's `comm`. It takes all bytes, and keeps those that fit.
fn rename_thread(kernel: &mut Kernel, file: &mut ThreadName, buffers: &[Buffer]) -> Outcome {
    let bytes = kernel.gather(buffers, 0, MAX_NAME_BYTES)?;
    let name = bytes.split(|byte| *byte == 0).next().unwrap_or_default();

    let caller = kernel.threads.process_id();
    let thread = kernel.threads.named_thread(file.thread)?;
    if thread.process() != caller {
        return Err(Errno::EINVAL);
    }

    thread.attributes.set_name(&String::from_utf8_lossy(name));
    file.contents = TextFile(format!("{}\n", thread.attributes.name));
    value(total_length(buffers))
}

fn check_alignment(
    description: &Description,
    buffers: &[Buffer],
    offset: Option<u64>,
) -> Result<(), Errno> {
    if !description.flags().contains(OFlag::O_DIRECT) || description.own_file().is_none() {
        return Ok(());
    }

    let at = offset.unwrap_or(description.offset());

    let bounds = buffers.iter().flat_map(|buffer| [buffer.start.address(), buffer.length as u64]);
    let is_aligned = bounds.chain([at]).all(|number| number.is_multiple_of(DIRECT_ALIGNMENT));
    if is_aligned { Ok(()) } else { Err(Errno::EINVAL) }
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
        if done > 0 && Socket::of(description).is_ok_and(|it| it.has_event(EpollFlags::EPOLLERR)) {
            return value(done);
        }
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
                    signal_broken_pipe(kernel, description);
                }
                return Err(error);
            }
        }
    }
}

/// Sends the signal that goes with `EPIPE`. A socket that keeps the boundaries of messages has none.
pub(super) fn signal_broken_pipe(kernel: &mut Kernel, description: &Description) {
    if Socket::of(description).is_ok_and(|socket| socket.kind() != libc::SOCK_STREAM) {
        return;
    }

    let info = SignalInfo::new(SIGPIPE, SI_USER, kernel.threads.process_id());
    kernel.signal_thread(kernel.threads.thread_id(), info);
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

    if !source.is_readable() {
        return Err(Errno::EBADF);
    }
    if target.flags().contains(OFlag::O_APPEND) {
        return Err(Errno::EINVAL);
    }
    if target.flags().contains(OFlag::O_DSYNC) {
        return kernel.recorder.refuse("sendfile to a file with O_SYNC", Errno::EINVAL);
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
    if sent == Err(Errno::EPIPE) {
        signal_broken_pipe(kernel, &target);
    }
    if sent == Err(Errno::EAGAIN) {
        return kernel.block(&target, Direction::Output, MsgFlags::empty());
    }

    let count = sent? as u64;
    if offset.is_null() {
        source.set_offset(at + count);
    }
    kernel.store_optional(offset, &(at + count)).and(value(count))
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
