//! The numbers of errors.

use std::io::{
    ErrorKind, {self},
};

use nix::errno::Errno;

#[allow(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(crate) fn errno_of(error: io::Error) -> Errno {
    match error.kind() {
        ErrorKind::NotFound => Errno::ENOENT,
        ErrorKind::AlreadyExists => Errno::EEXIST,
        ErrorKind::NotADirectory => Errno::ENOTDIR,
        ErrorKind::IsADirectory => Errno::EISDIR,
        ErrorKind::DirectoryNotEmpty => Errno::ENOTEMPTY,
        ErrorKind::InvalidFilename => Errno::ENAMETOOLONG,
        ErrorKind::InvalidInput => Errno::EINVAL,
        ErrorKind::PermissionDenied => Errno::EACCES,
        ErrorKind::ResourceBusy => Errno::EBUSY,
        ErrorKind::StorageFull => Errno::ENOSPC,
        ErrorKind::FileTooLarge => Errno::EFBIG,
        ErrorKind::WouldBlock => Errno::EAGAIN,
        ErrorKind::BrokenPipe => Errno::EPIPE,
        ErrorKind::ConnectionRefused => Errno::ECONNREFUSED,
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted => Errno::ECONNRESET,
        ErrorKind::TimedOut => Errno::ETIMEDOUT,
        ErrorKind::HostUnreachable => Errno::EHOSTUNREACH,
        _ => error.raw_os_error().map_or(Errno::EIO, Errno::from_raw),
    }
}
