//! What the current thread may do with a file or a process.

use libc::{S_IFDIR, S_IFREG, S_ISGID, S_ISUID, S_ISVTX, S_IXGRP, SIGCONT, c_int};
use nix::errno::Errno;

use crate::{
    abi::{AccessFlags, Id, Ucred, errno_of},
    kernel::{
        credentials::{Capability, Credentials},
        fs::{
            location::{OwnFile, OwnPath},
            status::Status,
        },
        state::Kernel,
    },
};

impl Kernel {
    pub(crate) fn credentials(&mut self) -> Credentials {
        self.credentials_mut().clone()
    }

    pub(crate) fn credentials_mut(&mut self) -> &mut Credentials {
        &mut self.threads.thread().attributes.credentials
    }

    /// Returns the current process as the peer of a socket sees it.
    pub(crate) fn sender(&mut self) -> Ucred {
        self.threads.sender()
    }

    pub(crate) fn check_access(&mut self, file: Status, wanted: AccessFlags) -> Result<(), Errno> {
        file.check_access(wanted, self.credentials_mut())
    }

    /// Requires a directory in which names may be looked up.
    pub(crate) fn check_searchable(&mut self, file: Status) -> Result<(), Errno> {
        if file.kind() == S_IFDIR {
            self.check_access(file, AccessFlags::X_OK)
        } else {
            Err(Errno::ENOTDIR)
        }
    }

    /// Requires the owner of a file, or the capability to act as that.
    pub(crate) fn check_owner(&mut self, file: Status) -> Result<(), Errno> {
        let credentials = self.credentials_mut();
        if file.is_owned_by(credentials) { Ok(()) } else { credentials.require(Capability::Fowner) }
    }

    /// Requires that names may be added to the directory of a path.
    pub(crate) fn check_parent(&mut self, path: &OwnPath) -> Result<(), Errno> {
        self.check_access(Status::at(&path.parent())?, AccessFlags::W_OK)
    }

    /// Requires that a name may be removed or replaced.
    pub(crate) fn check_removal(&mut self, path: &OwnPath) -> Result<(), Errno> {
        if self.namespace.is_mount_point(path) {
            return Err(Errno::EBUSY);
        }
        self.check_parent(path)?;

        let directory = Status::at(&path.parent())?;
        match Status::at(path) {
            Ok(file) if directory.has_bits(S_ISVTX) => {
                self.check_owner(directory).or_else(|_| self.check_owner(file))
            }
            _ => Ok(()),
        }
    }

    /// Requires that a file may get a further name, under Linux's `protected_hardlinks`.
    pub(crate) fn check_link(&mut self, file: Status) -> Result<(), Errno> {
        let is_harmless = file.kind() == S_IFREG
            && !file.has_bits(S_ISUID)
            && !file.has_bits(S_ISGID | S_IXGRP)
            && self.check_access(file, AccessFlags::R_OK | AccessFlags::W_OK).is_ok();
        if is_harmless { Ok(()) } else { self.check_owner(file) }
    }

    /// Clears the bits with which a file would run as its owner, after a write.
    pub(crate) fn clear_set_ids_on_write(&mut self, file: &OwnFile) -> Result<(), Errno> {
        let is_kept =
            self.namespace.mounts().is_none() || self.credentials_mut().has(Capability::Fsetid);
        if is_kept { Ok(()) } else { clear_set_ids(file) }
    }

    /// Requires that a process may get a signal of the current one. A shell may continue any job of its session.
    pub(crate) fn check_signal(&mut self, process: Id, number: c_int) -> Result<(), Errno> {
        let session = self.threads.process().session;
        let target = self.threads.find_process(process);
        if number == SIGCONT && target.is_some_and(|target| target.session == session) {
            return Ok(());
        }

        let own = self.credentials();
        let thread = self.threads.threads_of(process).first().copied();
        match thread.and_then(|id| self.threads.find_thread(id)) {
            Some(target) if !own.may_signal(&target.attributes.credentials) => Err(Errno::EPERM),
            _ => Ok(()),
        }
    }

    /// Requires that the current thread may change the priorities and the limits of a thread or a process.
    pub(crate) fn check_adjustment(&mut self, id: Id) -> Result<(), Errno> {
        let own = self.credentials();
        let target = self.threads.attributes_of(id).ok_or(Errno::ESRCH)?;
        if own.may_adjust(&target.credentials) { Ok(()) } else { Err(Errno::EPERM) }
    }
}

/// Clears the bits with which a file would run as its owner.
pub(crate) fn clear_set_ids(file: &OwnFile) -> Result<(), Errno> {
    let status = file.inode.status().map_err(errno_of)?;
    let bits = if status.mode & S_IXGRP == 0 { S_ISUID } else { S_ISUID | S_ISGID };
    if status.mode & bits == 0 || Status::of(file)?.kind() == S_IFDIR {
        return Ok(());
    }
    file.inode.set_mode(status.mode & !bits).map_err(errno_of)
}
