//! The calls that add, move and remove the names of files, and those on the working directory.

use harness::guest::InodeKind;
use libc::{S_IFBLK, S_IFCHR, S_IFDIR, S_IFIFO, S_IFMT, S_IFREG, S_IFSOCK, mode_t};
use nix::errno::Errno;

use crate::{
    abi::{AccessFlags, AtFlags, Fd, PathPtr, RenameFlags, UserPtr, errno_of, path_bytes},
    kernel::{
        credentials::Capability,
        fs::{
            dentries::Anchor,
            location::{Location, OwnFile, OwnPath},
            status::Status,
        },
        routines::{
            call::{OK, Outcome, value},
            files::paths::{LastLink, PathEnding},
        },
        state::Kernel,
    },
};

pub(crate) fn mkdir(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    mkdirat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn mkdirat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    let (location, _) = kernel.locate_name(directory, path)?;
    kernel.create_inode(location, InodeKind::Directory, mode & 0o1777).and(OK)
}

/// Resolves the new name of anything but a directory.
fn locate_new_file(kernel: &mut Kernel, directory: Fd, path: PathPtr) -> Result<Location, Errno> {
    let (location, ending) = kernel.locate_name(directory, path)?;
    if ending == PathEnding::Slash {
        kernel.status_at(&location)?;
    }
    Ok(location)
}

pub(crate) fn mknod(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    mknodat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn mknodat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    let kind = match mode & S_IFMT {
        0 | S_IFREG | S_IFIFO => InodeKind::File,
        S_IFSOCK => InodeKind::Socket,
        S_IFCHR | S_IFBLK => return refuse_device(kernel, directory, path),
        S_IFDIR => return Err(Errno::EPERM),
        _ => return Err(Errno::EINVAL),
    };

    let location = locate_new_file(kernel, directory, path)?;
    let file = kernel.create_inode(location, kind, mode)?;
    if mode & S_IFMT == S_IFIFO {
        file.inode.make_fifo().map_err(errno_of)?;
    }
    OK
}

fn refuse_device(kernel: &mut Kernel, directory: Fd, path: PathPtr) -> Outcome {
    let location = locate_new_file(kernel, directory, path)?;
    kernel.require_free(location)?;
    kernel.credentials_mut().require(Capability::Mknod)?;
    kernel.recorder.refuse("the creation of a device", Errno::EPERM)
}

pub(crate) fn symlink(kernel: &mut Kernel, target: PathPtr, path: PathPtr) -> Outcome {
    symlinkat(kernel, target, Fd::WORKING_DIRECTORY, path)
}

pub(crate) fn symlinkat(
    kernel: &mut Kernel,
    target: PathPtr,
    directory: Fd,
    path: PathPtr,
) -> Outcome {
    let target = kernel.load_path(target)?;
    if target.is_empty() {
        return Err(Errno::ENOENT);
    }

    let location = locate_new_file(kernel, directory, path)?;
    kernel.create_inode(location, InodeKind::Symlink(target), 0o777).and(OK)
}

pub(crate) fn unlink(kernel: &mut Kernel, path: PathPtr) -> Outcome {
    unlinkat(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::empty())
}

pub(crate) fn rmdir(kernel: &mut Kernel, path: PathPtr) -> Outcome {
    unlinkat(kernel, Fd::WORKING_DIRECTORY, path, AtFlags::AT_REMOVEDIR)
}

pub(crate) fn unlinkat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    flags: AtFlags,
) -> Outcome {
    if !AtFlags::AT_REMOVEDIR.contains(flags) {
        return Err(Errno::EINVAL);
    }
    let removes_directory = !flags.is_empty();

    let (location, ending) = kernel.locate_name(directory, path)?;
    check_mount(kernel, &location)?;
    let is_directory = kernel.status_at(&location)?.kind() == S_IFDIR;
    match ending {
        PathEnding::Dot if removes_directory => return Err(Errno::EINVAL),
        PathEnding::DotDot if removes_directory => return Err(Errno::ENOTEMPTY),
        PathEnding::Slash if !is_directory => return Err(Errno::ENOTDIR),
        _ => {}
    }

    let own = kernel.require_own(location)?;
    kernel.check_removal(&own)?;
    let dentry = kernel.dentries.find(&own)?;
    let OwnPath { volume, path, .. } = &own;
    let removed =
        if removes_directory { volume.remove_directory(path) } else { volume.remove_file(path) };
    kernel.recorder.check_change(removed)?;

    let file = dentry.file().clone();
    dentry.remove();
    mark_renamed(&file, &[own])
}

/// Refuses to remove a name from a read-only mount, which Linux does before it looks the name up. The host's files are not
/// such a mount: a program may expect to find a name missing there.
fn check_mount(kernel: &Kernel, location: &Location) -> Result<(), Errno> {
    match location {
        Location::Own(own) if kernel.namespace.is_read_only(&own.parent().absolute()) => {
            Err(Errno::EROFS)
        }
        _ => Ok(()),
    }
}

/// Updates the times of a file that has gained or lost these names, and those of their directories.
fn mark_renamed(file: &OwnFile, names: &[OwnPath]) -> Outcome {
    for name in names {
        name.parent().open()?.mark_modified()?;
    }
    file.mark_changed().and(OK)
}

pub(crate) fn rename(kernel: &mut Kernel, old: PathPtr, new: PathPtr) -> Outcome {
    renameat(kernel, Fd::WORKING_DIRECTORY, old, Fd::WORKING_DIRECTORY, new)
}

pub(crate) fn renameat(
    kernel: &mut Kernel,
    old_directory: Fd,
    old: PathPtr,
    new_directory: Fd,
    new: PathPtr,
) -> Outcome {
    renameat2(kernel, old_directory, old, new_directory, new, RenameFlags::empty())
}

pub(crate) fn renameat2(
    kernel: &mut Kernel,
    old_directory: Fd,
    old: PathPtr,
    new_directory: Fd,
    new: PathPtr,
    flags: RenameFlags,
) -> Outcome {
    if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
        return kernel.recorder.refuse("a rename that exchanges two files", Errno::EINVAL);
    }

    let (old, old_ending) = kernel.locate_name(old_directory, old)?;
    let (new, new_ending) = kernel.locate_name(new_directory, new)?;
    kernel.check_directory_of(&old)?;
    kernel.check_directory_of(&new)?;

    let endings = [old_ending, new_ending];
    if endings.contains(&PathEnding::Dot) || endings.contains(&PathEnding::DotDot) {
        return Err(Errno::EBUSY);
    }

    check_mount(kernel, &old)?;
    let is_directory = kernel.status_at(&old)?.kind() == S_IFDIR;
    if flags == RenameFlags::RENAME_NOREPLACE && kernel.status_at(&new).is_ok() {
        return Err(Errno::EEXIST);
    }
    if endings.contains(&PathEnding::Slash) && !is_directory {
        return Err(Errno::ENOTDIR);
    }

    let old = kernel.require_own(old)?;
    let new = kernel.require_own(new)?;
    if kernel.namespace.is_mount_point(&old) || kernel.namespace.is_mount_point(&new) {
        return Err(Errno::EBUSY);
    }
    if !kernel.namespace.is_one_mount(&old, &new) {
        return Err(Errno::EXDEV);
    }
    kernel.check_removal(&old)?;
    kernel.check_removal(&new)?;
    if is_directory && old.parent().path != new.parent().path {
        kernel.check_access(Status::at(&old)?, AccessFlags::W_OK)?;
    }

    let moved = kernel.dentries.find(&old)?;
    let replaced = kernel.dentries.find(&new).ok();

    // The disk writes back a file that replaces another, so it needs the file's mapped pages.
    kernel.page_cache.flush(moved.file().key);
    kernel.recorder.check_change(old.volume.rename(&old.path, &new.path))?;
    kernel.dentries.rename(&moved, &new, replaced)?;
    mark_renamed(moved.file(), &[old, new])
}

pub(crate) fn link(kernel: &mut Kernel, old: PathPtr, new: PathPtr) -> Outcome {
    linkat(kernel, Fd::WORKING_DIRECTORY, old, Fd::WORKING_DIRECTORY, new, AtFlags::empty())
}

pub(crate) fn linkat(
    kernel: &mut Kernel,
    old_directory: Fd,
    old: PathPtr,
    new_directory: Fd,
    new: PathPtr,
    flags: AtFlags,
) -> Outcome {
    if !(AtFlags::AT_SYMLINK_FOLLOW | AtFlags::AT_EMPTY_PATH).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let follows = flags.contains(AtFlags::AT_SYMLINK_FOLLOW);
    let old = kernel.locate(
        old_directory,
        old,
        if follows { LastLink::Follow } else { LastLink::Keep },
    )?;
    let is_directory = kernel.status_at(&old)?.kind() == S_IFDIR;
    let new = locate_new_file(kernel, new_directory, new)?;
    let new = kernel.require_free(new)?;

    match old {
        Location::Own(old) if kernel.namespace.is_one_mount(&old, &new) => {
            if is_directory {
                return Err(Errno::EPERM);
            }
            kernel.check_link(Status::at(&old)?)?;
            kernel.recorder.check_change(old.volume.link(&old.path, &new.path))?;
            let dentry = kernel.dentries.find(&new)?;
            dentry.report_link_count();
            dentry.report_creation();
            mark_renamed(dentry.file(), &[new])
        }
        Location::Host(path) if is_directory && kernel.namespace.is_overlaid(&path) => {
            Err(Errno::EPERM)
        }
        _ => Err(Errno::EXDEV),
    }
}

pub(crate) fn chdir(kernel: &mut Kernel, path: PathPtr) -> Outcome {
    let location = kernel.locate(Fd::WORKING_DIRECTORY, path, LastLink::Follow)?;
    enter(kernel, &location)
}

pub(crate) fn fchdir(kernel: &mut Kernel, fd: Fd) -> Outcome {
    let path = kernel.directory_path(fd)?;
    enter(kernel, &kernel.namespace.location_of(&path))
}

fn enter(kernel: &mut Kernel, location: &Location) -> Outcome {
    let status = kernel.status_at(location)?;
    kernel.check_searchable(status)?;
    kernel.threads.process().directory = match location {
        Location::Own(own) => Anchor::Own(kernel.dentries.find(own)?),
        Location::Host(path) | Location::System(path) => Anchor::Fixed(path.clone()),
    };
    OK
}

pub(crate) fn getcwd(kernel: &mut Kernel, buffer: UserPtr, capacity: usize) -> Outcome {
    let mut path = path_bytes(&kernel.threads.process().directory.absolute()?);
    path.push(0);
    if path.len() > capacity {
        return Err(Errno::ERANGE);
    }
    kernel.store_array(buffer, &path).and(value(path.len()))
}
