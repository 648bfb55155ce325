//! The calls that open files.

use harness::guest::InodeKind;
use libc::{S_IFDIR, S_IFLNK, S_IFREG, mode_t};
use nix::errno::Errno;

use crate::linux::{
    abi::{Fd, MFdFlags, OFlag, PathPtr, allows_writes, errno_of},
    kernel::{
        file::{
            directory::Directory,
            regular::{HostFile, TextFile},
        },
        fs::namespace::Location,
        operations::{
            call::{Outcome, value},
            paths::LastLink,
            system_files::SystemFile,
        },
        state::Kernel,
    },
};

pub(crate) fn open(kernel: &mut Kernel, path: PathPtr, flags: OFlag, mode: mode_t) -> Outcome {
    openat(kernel, Fd::WORKING_DIRECTORY, path, flags, mode)
}

pub(crate) fn creat(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    open(kernel, path, OFlag::O_CREAT | OFlag::O_WRONLY | OFlag::O_TRUNC, mode)
}

pub(crate) fn openat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    flags: OFlag,
    mode: mode_t,
) -> Outcome {
    if flags.contains(OFlag::O_TMPFILE) {
        return Err(Errno::ENOTSUP);
    }

    // An exclusive creation does not follow a link, so even one that dangles makes it fail.
    let is_exclusive = flags.contains(OFlag::O_CREAT | OFlag::O_EXCL);
    let keeps_link = is_exclusive || flags.contains(OFlag::O_NOFOLLOW);
    let location = kernel.locate(
        directory,
        path,
        if keeps_link { LastLink::Keep } else { LastLink::Follow },
    )?;

    let status = match kernel.status_at(&location) {
        Err(Errno::ENOENT) if flags.contains(OFlag::O_CREAT) => {
            let file = kernel.create_inode(location, InodeKind::File, mode)?;
            return value(kernel.install(file, flags)?);
        }
        status => status?,
    };

    match status.kind() {
        _ if is_exclusive => Err(Errno::EEXIST),
        S_IFLNK => Err(Errno::ELOOP),
        S_IFDIR if allows_writes(flags) => Err(Errno::EISDIR),
        S_IFDIR => value(kernel.install(Directory::open(location, status)?, flags)?),
        _ if flags.contains(OFlag::O_DIRECTORY) => Err(Errno::ENOTDIR),
        kind => value(open_existing(kernel, location, kind, flags)?),
    }
}

/// Opens anything but a directory.
fn open_existing(
    kernel: &mut Kernel,
    location: Location,
    kind: mode_t,
    flags: OFlag,
) -> Result<Fd, Errno> {
    let writes = allows_writes(flags);
    let system_file =
        if let Location::System(path) = &location { kernel.system_file(path) } else { None };

    match (system_file, location) {
        (Some(SystemFile::Descriptor(fd)), _) => {
            kernel.duplicate(fd, flags.contains(OFlag::O_CLOEXEC), Fd(0))
        }
        (Some(SystemFile::Device(device)), _) => kernel.install(device, flags),
        (Some(SystemFile::Text(text)), _) if !writes => kernel.install(TextFile(text), flags),
        (_, Location::Host(path)) if kind != S_IFREG => kernel
            .recorder
            .refuse(format_args!("{path}, which is not a regular file"), Errno::ENXIO),
        (_, Location::Host(path)) if !writes => {
            let file = HostFile::open(kernel.namespace.host(), path)?;
            kernel.install(file, flags)
        }
        _ if kind != S_IFREG => Err(Errno::ENXIO),
        (_, location) => {
            // Opening a file of the host or a made-up one for writing also comes here, and is refused.
            let file = kernel.require_own(location)?.open()?;
            if writes && flags.contains(OFlag::O_TRUNC) {
                kernel.recorder.check_change(kernel.page_cache.set_length(&file, 0))?;
            }
            kernel.install(file, flags)
        }
    }
}

/// Creates a temporary file, and removes its name at once.
pub(crate) fn memfd_create(kernel: &mut Kernel, _name: PathPtr, flags: MFdFlags) -> Outcome {
    let path = format!("/dev/shm/memfd:{}", kernel.next_number());
    let file = kernel.create_inode(kernel.namespace.location_of(&path), InodeKind::File, 0o600)?;
    file.inode.volume().remove_file(&path[1..]).map_err(errno_of)?;

    let mut open_flags = OFlag::O_RDWR;
    open_flags.set(OFlag::O_CLOEXEC, flags.contains(MFdFlags::MFD_CLOEXEC));
    value(kernel.install(file, open_flags)?)
}
