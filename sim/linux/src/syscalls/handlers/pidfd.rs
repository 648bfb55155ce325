//! The calls that create pidfds, and the descriptors that other calls take for a process.

use std::rc::Rc;

use libc::pid_t;
use nix::errno::Errno;

use crate::{
    abi::{Fd, Id, OFlag, UserPtr},
    kernel::{
        file::{description::Description, pidfd::PidFd},
        fs::location::within,
        routines::call::{Outcome, value},
        state::Kernel,
        threads::process::INIT_ID,
    },
};

const FLAGS: OFlag = OFlag::O_RDWR.union(OFlag::O_CLOEXEC);

pub(crate) fn pidfd_open(kernel: &mut Kernel, process: pid_t, flags: OFlag) -> Outcome {
    if process <= 0 || !OFlag::O_NONBLOCK.contains(flags) {
        return Err(Errno::EINVAL);
    }
    value(install_pidfd(kernel, process.unsigned_abs(), flags)?)
}

pub(super) fn install_pidfd(kernel: &mut Kernel, id: Id, flags: OFlag) -> Result<Fd, Errno> {
    let pidfd = match kernel.threads.find_process(id) {
        Some(process) => process.pidfd(id),
        // A program may watch its parent. Init is not in the table, and never ends.
        None if id == INIT_ID => PidFd::new(id, Rc::default()),
        None if kernel.threads.find_thread(id).is_some() => return Err(Errno::EINVAL),
        None => return Err(Errno::ESRCH),
    };
    kernel.install(pidfd, flags | FLAGS)
}

/// Stores the number that the next pidfd will have. So `clone` meets its errors before it has created a child, and the
/// child does not inherit the descriptor.
pub(super) fn store_next_pidfd(kernel: &mut Kernel, result: UserPtr<Fd>) -> Outcome {
    let fd = install_pidfd(kernel, kernel.threads.process_id(), OFlag::empty())?;
    kernel.threads.process().descriptors.remove(fd)?;
    kernel.store(result, &fd)
}

pub(super) fn process_of_pidfd(description: &Description) -> Result<Id, Errno> {
    Ok(description.downcast::<PidFd>().ok_or(Errno::EBADF)?.process())
}

/// Returns the process whose directory in `/proc` a description is.
pub(super) fn process_of_directory(description: &Description) -> Result<Id, Errno> {
    let file = description.file();
    let name = file.read_only_path().and_then(|path| within(path, "/proc"));
    name.and_then(|name| name.parse().ok()).ok_or(Errno::EBADF)
}
