//! The calls that add, move and remove the names of files, and those on the working directory.

use harness::guest::InodeKind;
use libc::{S_IFDIR, mode_t};
use nix::errno::Errno;

use crate::linux::{
    abi::{AtFlags, Fd, PathPtr, RenameFlags, UserPtr, c_string},
    kernel::{
        fs::namespace::{Location, OwnPath},
        operations::{
            call::{OK, Outcome, value},
            paths::LastLink,
        },
        state::Kernel,
    },
};

pub(crate) fn mkdir(kernel: &mut Kernel, path: PathPtr, mode: mode_t) -> Outcome {
    mkdirat(kernel, Fd::WORKING_DIRECTORY, path, mode)
}

pub(crate) fn mkdirat(kernel: &mut Kernel, directory: Fd, path: PathPtr, mode: mode_t) -> Outcome {
    let location = kernel.locate(directory, path, LastLink::Keep)?;
    kernel.create_inode(location, InodeKind::Directory, mode).and(OK)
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
    let location = kernel.locate(directory, path, LastLink::Keep)?;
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
    let OwnPath { volume, path, .. } = kernel.locate_own(directory, path, LastLink::Keep)?;
    let removed = if flags.contains(AtFlags::AT_REMOVEDIR) {
        volume.remove_directory(&path)
    } else {
        volume.remove_file(&path)
    };
    kernel.recorder.check_change(removed).and(OK)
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
    let old = kernel.locate_own(old_directory, old, LastLink::Keep)?;
    let new = locate_new_name(kernel, &old, new_directory, new)?;
    if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
        return kernel.recorder.refuse("a rename that exchanges two files", Errno::EINVAL);
    }
    if flags == RenameFlags::RENAME_NOREPLACE && new.volume.status(&new.path).is_ok() {
        return Err(Errno::EEXIST);
    }

    kernel.recorder.check_change(old.volume.rename(&old.path, &new.path)).and(OK)
}

pub(crate) fn link(kernel: &mut Kernel, old: PathPtr, new: PathPtr) -> Outcome {
    linkat(kernel, Fd::WORKING_DIRECTORY, old, Fd::WORKING_DIRECTORY, new)
}

pub(crate) fn linkat(
    kernel: &mut Kernel,
    old_directory: Fd,
    old: PathPtr,
    new_directory: Fd,
    new: PathPtr,
) -> Outcome {
    let old = kernel.locate_own(old_directory, old, LastLink::Keep)?;
    let new = locate_new_name(kernel, &old, new_directory, new)?;
    kernel.recorder.check_change(old.volume.link(&old.path, &new.path)).and(OK)
}

/// Resolves the new name of a rename or a link, which must be on the volume of the old one.
fn locate_new_name(
    kernel: &mut Kernel,
    old: &OwnPath,
    directory: Fd,
    path: PathPtr,
) -> Result<OwnPath, Errno> {
    let location = kernel.locate(directory, path, LastLink::Keep)?;
    let new = kernel.require_own(location)?;
    if old.mount == new.mount { Ok(new) } else { Err(Errno::EXDEV) }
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
    if kernel.status_at(location)?.kind() != S_IFDIR {
        return Err(Errno::ENOTDIR);
    }
    kernel.tasks.process().directory = location.absolute();
    OK
}

pub(crate) fn getcwd(kernel: &mut Kernel, buffer: UserPtr, capacity: usize) -> Outcome {
    let path = c_string(&kernel.tasks.process().directory);
    if path.len() > capacity {
        return Err(Errno::ERANGE);
    }
    kernel.store_array(buffer, &path).and(value(path.len()))
}
