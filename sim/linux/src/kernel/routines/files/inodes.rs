//! The files that a program may change, and their creation.

use std::rc::Rc;

use harness::guest::{InodeKind, ROOT};
use libc::{S_ISGID, mode_t};
use nix::errno::Errno;

use crate::{
    abi::errno_of,
    kernel::{
        fs::{
            dentries::Dentry,
            location::{Location, OwnFile, OwnPath},
            status::Status,
        },
        routines::system::system_files::without_numbers,
        state::Kernel,
    },
};

impl Kernel {
    /// Requires a location that the program may change, and reports any other.
    pub(crate) fn require_own(&mut self, location: Location) -> Result<OwnPath, Errno> {
        match location {
            Location::Own(own) if self.namespace.is_read_only(&own.absolute()) => Err(Errno::EROFS),
            Location::Own(own) => Ok(own),
            Location::Host(path) if self.namespace.is_overlaid(&path) => {
                let copy = self.recorder.check_change(self.namespace.copy_up(&path));
                self.watches.follow_copies(|original| self.namespace.copy_of(original));
                copy
            }
            Location::Host(ref path) => {
                self.check_directory_of(&location)?;
                self.refuse_change(path)
            }
            Location::System(ref path) => {
                self.check_directory_of(&location)?;
                self.refuse_change(&without_numbers(path))
            }
        }
    }

    fn refuse_change(&mut self, path: &str) -> Result<OwnPath, Errno> {
        // Python tries once for each module, and does without.
        if path.contains("/__pycache__") {
            return self.recorder.refuse(
                "a change to Python's bytecode on the host, so each start compiles it",
                Errno::EROFS,
            );
        }

        if self.namespace.mounts().is_some() {
            return self.recorder.refuse(format_args!("a change to {path}"), Errno::EROFS);
        }
        self.recorder
            .refuse(format_args!("a change to {path}, which is outside {ROOT}"), Errno::EROFS)
    }

    /// Requires a name that is not in use, and that the program may add.
    pub(crate) fn require_free(&mut self, location: Location) -> Result<OwnPath, Errno> {
        match self.status_at(&location) {
            Ok(_) => return Err(Errno::EEXIST),
            Err(Errno::ENOENT) => {}
            Err(error) => return Err(error),
        }

        let own = self.require_own(location)?;
        self.check_parent(&own)?;
        Ok(own)
    }

    /// Finds a file that exists, and that the program may change.
    pub(crate) fn find_own(&mut self, location: Location) -> Result<Rc<Dentry>, Errno> {
        self.status_at(&location)?;
        let own = match self.namespace.stand_in_of(&location) {
            Some(stand_in) => stand_in,
            None => self.require_own(location)?,
        };
        self.dentries.find(&own)
    }

    pub(crate) fn create_inode(
        &mut self,
        location: Location,
        kind: InodeKind,
        mode: mode_t,
    ) -> Result<OwnFile, Errno> {
        let own = self.require_free(location)?;
        if kind == InodeKind::Directory {
            self.note_exclusive_name(&own, mode);
        }
        let file = self.create_unwatched(&own, kind, mode)?;
        self.dentries.find(&own)?.report_creation();
        Ok(file)
    }

    /// Creates a file under a free name, without an event for the watches on its directory.
    pub(crate) fn create_unwatched(
        &mut self,
        own: &OwnPath,
        kind: InodeKind,
        mode: mode_t,
    ) -> Result<OwnFile, Errno> {
        let umask =
            if matches!(kind, InodeKind::Symlink(_)) { 0 } else { self.threads.process().umask };
        let mut mode = mode & 0o7777 & !umask;

        // A setgid directory passes its group on, and to a directory also that bit.
        let (user, mut group) = self.credentials_mut().owner();
        if let Some(parent) = Status::at(&own.parent()).ok().filter(|it| it.has_bits(S_ISGID)) {
            group = parent.owner().1;
            mode |= if kind == InodeKind::Directory { S_ISGID } else { 0 };
        }

        let inode = self.recorder.check_change(own.volume.create(&own.path, kind))?;
        inode.set_mode(mode).and_then(|()| inode.set_owner((user, group))).map_err(errno_of)?;
        own.parent().open()?.mark_modified()?;
        own.open()
    }
}
