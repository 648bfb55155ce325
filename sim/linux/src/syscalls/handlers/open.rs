//! The calls that open files.

use std::rc::Rc;

use harness::guest::InodeKind;
use libc::{S_IFDIR, S_IFIFO, S_IFLNK, S_IFREG, mode_t};
use nix::errno::Errno;

use crate::{
    abi::{AccessFlags, Fd, InotifyMask, MFdFlags, OFlag, PathPtr, allows_writes, errno_of},
    kernel::{
        file::{
            description::Description,
            device::Device,
            directory::Directory,
            fifo::Fifo,
            regular::{HostFile, TextFile},
            sdk_output::SdkOutput,
            standard_stream::StandardStream,
            thread_name::ThreadName,
        },
        fs::{
            claims::ClaimKind,
            dentries::Dentry,
            location::{Location, OwnFile},
            status::Status,
        },
        routines::{
            call::{OK, Outcome, value},
            files::paths::LastLink,
            system::system_files::SystemFile,
        },
        state::Kernel,
        threads::thread::Wait,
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
    mut flags: OFlag,
    mode: mode_t,
) -> Outcome {
    if let Some((_, fifo)) = kernel.threads.thread().held.clone() {
        return wait_for_peer(kernel, fifo, flags);
    }
    if flags.contains(OFlag::O_PATH) {
        flags &= OFlag::O_PATH | OFlag::O_CLOEXEC | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
    }

    let path = kernel.load_path(path)?;
    if flags.contains(OFlag::O_TMPFILE) {
        let location = kernel.resolve(directory, &path, LastLink::Follow)?;
        let status = kernel.status_at(&location)?;
        return kernel.check_searchable(status).and(Err(Errno::ENOTSUP));
    }

    let creates = flags.contains(OFlag::O_CREAT);
    if creates && path.len() > 1 && path.ends_with('/') {
        let location = kernel.resolve(directory, path.trim_end_matches('/'), LastLink::Keep)?;
        return kernel.check_directory_of(&location).and(Err(Errno::EISDIR));
    }

    // An exclusive creation does not follow a link, so even one that dangles makes it fail.
    let is_exclusive = creates && flags.contains(OFlag::O_EXCL);
    let keeps_link = is_exclusive || flags.contains(OFlag::O_NOFOLLOW);
    let location = kernel.resolve(
        directory,
        &path,
        if keeps_link { LastLink::Keep } else { LastLink::Follow },
    )?;

    match (kernel.status_at(&location), location) {
        (Ok(_), _) if is_exclusive => Err(Errno::EEXIST),
        (Ok(status), location) => open_existing(kernel, location, status, flags),
        (Err(Errno::ENOENT), location) if creates => {
            let own = kernel.require_free(location)?;
            if is_exclusive {
                kernel.note_exclusive_name(&own, mode);
            }
            let file = kernel.create_unwatched(&own, InodeKind::File, mode)?;
            let dentry = kernel.dentries.find(&own)?;
            dentry.report_creation();
            value(kernel.install_named(file, Some(dentry), flags)?)
        }
        (Err(Errno::ENOENT), Location::System(path)) => {
            kernel.report_missing(&path);
            Err(Errno::ENOENT)
        }
        (Err(error), _) => Err(error),
    }
}

/// Returns the permissions that the flags of `open` need.
fn access_of(flags: OFlag) -> AccessFlags {
    let mut access = AccessFlags::empty();
    let reads = flags & OFlag::O_ACCMODE != OFlag::O_WRONLY && !flags.contains(OFlag::O_PATH);
    access.set(AccessFlags::R_OK, reads);
    access.set(AccessFlags::W_OK, allows_writes(flags) || flags.contains(OFlag::O_TRUNC));
    access
}

fn open_existing(kernel: &mut Kernel, location: Location, status: Status, flags: OFlag) -> Outcome {
    let writes = access_of(flags).contains(AccessFlags::W_OK);
    match status.kind() {
        S_IFDIR if writes || flags.contains(OFlag::O_CREAT) => return Err(Errno::EISDIR),
        S_IFDIR => {
            kernel.check_access(status, access_of(flags))?;
            let dentry = match &location {
                Location::Own(own) => Some(kernel.dentries.find(own)?),
                Location::Host(_) | Location::System(_) => None,
            };
            return value(kernel.install_named(
                Directory::open(location, status)?,
                dentry,
                flags,
            )?);
        }
        _ if flags.contains(OFlag::O_DIRECTORY) => return Err(Errno::ENOTDIR),
        S_IFLNK if !flags.contains(OFlag::O_PATH) => return Err(Errno::ELOOP),
        _ => {}
    }

    let system_file =
        if let Location::System(path) = &location { kernel.system_file(path) } else { None };
    if let Location::System(path) = &location
        && path.ends_with("/environ")
        && status.owner().0 != kernel.credentials().user.file_system
    {
        return Err(Errno::EACCES);
    }

    match (system_file, location) {
        (Some(SystemFile::Descriptor(description)), _) => match description.own_file() {
            Some(removed) => open_own(kernel, removed, description.dentry(), flags),
            None => reopen_stream(kernel, description, flags),
        },
        (Some(SystemFile::Device(Device::Log)), _) => value(kernel.install(Device::Log, flags)?),
        (Some(SystemFile::Device(device)), Location::System(path)) => {
            value(kernel.install_as(device, path, flags)?)
        }
        (Some(SystemFile::Terminal(node)), _) => value(kernel.open_terminal(node, flags)?),
        (Some(SystemFile::ProcessText(text)), Location::System(path)) if !writes => {
            let text = text.generate(kernel).ok_or(Errno::ENOENT)?;
            value(kernel.install_as(TextFile(text), path, flags)?)
        }
        (Some(SystemFile::SdkOutput), _) => {
            value(kernel.install(SdkOutput::open(&kernel.recorder, flags), flags)?)
        }
        (Some(SystemFile::TestEvents), _) => value(kernel.install(StandardStream::Report, flags)?),
        (Some(SystemFile::ThreadName(thread, text)), Location::System(path)) => value(
            kernel.install_as(ThreadName { thread, contents: TextFile(text) }, path, flags)?,
        ),
        (Some(SystemFile::Text(text)), Location::System(path)) if !writes => {
            value(kernel.install_as(TextFile(text), path, flags)?)
        }
        (_, Location::Host(path)) if status.kind() != S_IFREG => kernel
            .recorder
            .refuse(format_args!("{path}, which is not a regular file"), Errno::ENXIO),
        (_, Location::Host(path)) if !writes => {
            let file = HostFile::open(kernel.namespace.host(), path)?;
            value(kernel.install(file, flags)?)
        }
        (_, location) => {
            // Opening a file of the host or a made-up one for writing also comes here, and is refused.
            let own = match location {
                Location::Own(own) if !writes || status.kind() == S_IFIFO => own,
                other => kernel.require_own(other)?,
            };
            let dentry = kernel.dentries.find(&own)?;
            open_own(kernel, dentry.file().clone(), Some(dentry), flags)
        }
    }
}

/// Opens `/dev/fd/N` of a stream. That duplicates the descriptor, which is right only if the flags agree.
fn reopen_stream(kernel: &mut Kernel, description: Rc<Description>, flags: OFlag) -> Outcome {
    let has_access =
        if allows_writes(flags) { description.is_writable() } else { description.is_readable() };
    if !has_access || (flags ^ description.flags()).contains(OFlag::O_NONBLOCK) {
        kernel
            .recorder
            .report("opens a stream again through /dev/fd, which keeps the flags of the original");
    }

    value(kernel.attach(description, flags.contains(OFlag::O_CLOEXEC), Fd(0))?)
}

fn open_own(
    kernel: &mut Kernel,
    file: OwnFile,
    dentry: Option<Rc<Dentry>>,
    flags: OFlag,
) -> Outcome {
    let status = Status::of(&file)?;
    kernel.check_access(status, access_of(flags))?;

    match status.kind() {
        _ if flags.contains(OFlag::O_PATH) => {}
        S_IFREG if flags.contains(OFlag::O_TRUNC) => {
            kernel.recorder.check_change(kernel.page_cache.set_length(&file, 0))?;
            kernel.clear_set_ids_on_write(&file)?;
            file.mark_modified()?;

            // Watches learn of the truncation after the opening.
            let fd = kernel.install_named(file, dentry, flags)?;
            kernel.description(fd)?.report(InotifyMask::MODIFY);
            return value(fd);
        }
        // Only the first write would clear them on Linux.
        S_IFREG if allows_writes(flags) => kernel.clear_set_ids_on_write(&file)?,
        S_IFREG => {}
        S_IFIFO => {
            let fifo = Box::new(kernel.fifos.open(file.clone(), flags)?);
            let description = Description::new(kernel.next_number(), fifo, dentry, flags);
            kernel.claim_while_open(&description, &file, ClaimKind::Endpoint)?;
            kernel.threads.notify();
            return wait_for_peer(kernel, description, flags);
        }
        _ => return Err(Errno::ENXIO),
    }
    value(kernel.install_named(file, dentry, flags)?)
}

/// Gives an end of a named pipe its descriptor, once the other end has been opened.
fn wait_for_peer(kernel: &mut Kernel, description: Rc<Description>, flags: OFlag) -> Outcome {
    let has_met_peer = description.downcast::<Fifo>().is_some_and(|fifo| fifo.has_met_peer());
    if has_met_peer || flags.contains(OFlag::O_NONBLOCK) {
        return value(kernel.attach(description, flags.contains(OFlag::O_CLOEXEC), Fd(0))?);
    }

    kernel.threads.thread().held = Some((Fd(-1), description));
    kernel.wait(Wait::Change, None, OK)
}

/// Creates a temporary file, and removes its name at once.
pub(crate) fn memfd_create(kernel: &mut Kernel, name: PathPtr, flags: MFdFlags) -> Outcome {
    if flags.contains(MFdFlags::MFD_HUGETLB) {
        return kernel.recorder.refuse("a memfd of huge pages", Errno::EINVAL);
    }
    if !(MFdFlags::MFD_CLOEXEC | MFdFlags::MFD_ALLOW_SEALING).contains(flags) {
        return Err(Errno::EINVAL);
    }

    // Only its link in `/proc` shows the name, which may be empty.
    let shown = format!("/memfd:{}", kernel.load_path(name)?);
    let path = format!("/dev/shm/memfd:{}", kernel.next_number());
    let own = kernel.require_free(kernel.namespace.location_of(&path))?;
    let file = kernel.create_unwatched(&own, InodeKind::File, 0o777)?;
    own.volume.remove_file(&own.path).map_err(errno_of)?;

    let mut open_flags = OFlag::O_RDWR;
    open_flags.set(OFlag::O_CLOEXEC, flags.contains(MFdFlags::MFD_CLOEXEC));
    value(kernel.install_as(file, shown, open_flags)?)
}
