//! An open file description: a file with its offset and flags, which duplicated and inherited descriptors share.

use std::{
    any::Any,
    cell::{Cell, OnceCell, Ref, RefCell, RefMut},
    rc::Rc,
};

use nix::errno::Errno;

use super::interface::{Context, File};
use crate::{
    abi::{EpollFlags, InotifyMask, OFlag, SignalSet, allows_writes, errno_of},
    kernel::{
        fs::{claims::Claim, dentries::Dentry, location::OwnFile, status::Status},
        readiness::FileReadiness,
    },
};

/// The status flags that `F_SETFL` changes.
const CHANGEABLE_FLAGS: OFlag =
    OFlag::O_APPEND.union(OFlag::O_NONBLOCK).union(OFlag::O_DIRECT).union(OFlag::O_NOATIME);
const KEPT_FLAGS: OFlag =
    CHANGEABLE_FLAGS.union(OFlag::O_ACCMODE).union(OFlag::O_SYNC).union(OFlag::O_PATH);

/// Fails for an offset or a length that is negative as an `off_t`.
pub(crate) fn check_offset(offset: u64) -> Result<u64, Errno> {
    if offset.cast_signed() < 0 { Err(Errno::EINVAL) } else { Ok(offset) }
}

pub(crate) struct Description {
    number: u64,
    file: RefCell<Box<dyn File>>,
    /// The name by which it was opened, if it is one of the node's own files.
    dentry: Option<Rc<Dentry>>,
    /// The path at which it was opened, if the file itself does not know that. Only its link in `/proc` shows this.
    first_path: OnceCell<String>,
    /// The access mode and the status flags.
    flags: Cell<OFlag>,
    offset: Cell<u64>,
    /// The number of writes that have found too little space. The space that follows each is an edge.
    short_writes: Cell<u64>,
    claims: RefCell<Vec<Claim>>,
}

impl Description {
    pub(crate) fn new(
        number: u64,
        file: Box<dyn File>,
        dentry: Option<Rc<Dentry>>,
        flags: OFlag,
    ) -> Rc<Self> {
        let description = Rc::new(Self {
            number,
            file: RefCell::new(file),
            dentry,
            first_path: OnceCell::new(),
            flags: Cell::new(flags & KEPT_FLAGS),
            offset: Cell::new(0),
            short_writes: Cell::new(0),
            claims: RefCell::default(),
        });
        description.report(InotifyMask::OPEN);
        description
    }

    /// Returns a number that no other description of the node has.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn file(&self) -> Ref<'_, dyn File> {
        Ref::map(self.file.borrow(), Box::as_ref)
    }

    /// Borrows its file, if that is of this kind. No other method may use the file meanwhile.
    pub(crate) fn downcast<F: File>(&self) -> Option<RefMut<'_, F>> {
        let file = self.file.borrow_mut();
        RefMut::filter_map(file, |file| <dyn Any>::downcast_mut(file.as_mut())).ok()
    }

    pub(crate) fn own_file(&self) -> Option<OwnFile> {
        self.file().own_file().cloned()
    }

    pub(crate) fn dentry(&self) -> Option<Rc<Dentry>> {
        self.dentry.clone()
    }

    /// Holds a claim on its file for as long as it is open.
    pub(crate) fn keep_claim(&self, claim: Claim) {
        claim.keep_in(&mut self.claims.borrow_mut());
    }

    /// Reports a use of it to the watches on its file, and on the directory of that.
    pub(crate) fn report(&self, event: InotifyMask) {
        if let Some(dentry) = &self.dentry
            && !self.flags().contains(OFlag::O_PATH)
        {
            dentry.report_use(event);
        }
    }

    pub(crate) fn path(&self) -> Result<Option<String>, Errno> {
        match self.own_file() {
            Some(file) => file.absolute().map(Some),
            None => Ok(self.file().read_only_path().map(str::to_owned)),
        }
    }

    pub(crate) fn first_path(&self) -> Option<&str> {
        self.first_path.get().map(String::as_str)
    }

    pub(crate) fn set_first_path(&self, path: String) {
        self.first_path.get_or_init(|| path);
    }

    pub(crate) fn status(&self) -> Result<Status, Errno> {
        self.file().status(self.number)
    }

    pub(crate) fn flags(&self) -> OFlag {
        self.flags.get()
    }

    /// Replaces those of its flags that can change.
    pub(crate) fn set_flags(&self, flags: OFlag) {
        self.flags.set((self.flags() - CHANGEABLE_FLAGS) | flags & CHANGEABLE_FLAGS);
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.flags() & OFlag::O_ACCMODE != OFlag::O_WRONLY && !self.flags().contains(OFlag::O_PATH)
    }

    pub(crate) fn is_writable(&self) -> bool {
        allows_writes(self.flags())
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset.get()
    }

    pub(crate) fn set_offset(&self, offset: u64) {
        self.offset.set(offset);
    }

    /// Returns the number of bytes that can be read without a wait.
    pub(crate) fn unread(&self) -> Result<u64, Errno> {
        if self.file().is_seekable() {
            Ok(self.status()?.length().saturating_sub(self.offset()))
        } else {
            Ok(self.file().unread() as u64)
        }
    }

    /// Reads up to `limit` bytes. Without an `offset` its own applies, and moves.
    pub(crate) fn read(
        &self,
        context: &mut Context<'_>,
        offset: Option<u64>,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        if !self.is_readable() {
            return Err(Errno::EBADF);
        }
        let at = offset.map_or(Ok(self.offset()), check_offset)?;
        let is_seekable = self.file().is_seekable();
        if offset.is_some() && !is_seekable {
            return Err(Errno::ESPIPE);
        }

        let bytes = if self.flags().contains(OFlag::O_NOATIME)
            && let Some(file) = self.downcast::<OwnFile>()
        {
            context.page_cache.read(&file, at, limit).map_err(errno_of)?
        } else {
            self.file.borrow_mut().read(context, at, limit)?
        };
        if offset.is_none() && is_seekable {
            self.set_offset(at + bytes.len() as u64);
        }
        if !bytes.is_empty() {
            self.report(InotifyMask::ACCESS);
        }
        Ok(bytes)
    }

    /// Writes the bytes that fit, and returns their number. Without an `offset` its own applies, and moves.
    pub(crate) fn write(
        &self,
        context: &mut Context<'_>,
        offset: Option<u64>,
        bytes: Vec<u8>,
    ) -> Result<usize, Errno> {
        let count = self.write_to_file(context, offset, bytes)?;
        if count > 0 {
            self.report(InotifyMask::MODIFY);
        }
        Ok(count)
    }

    fn write_to_file(
        &self,
        context: &mut Context<'_>,
        offset: Option<u64>,
        mut bytes: Vec<u8>,
    ) -> Result<usize, Errno> {
        let Some(file) = self.own_file().filter(|_| !bytes.is_empty()) else {
            return self.file.borrow_mut().write(context, 0, bytes);
        };

        context.recorder.check_for_assertion(&bytes);

        let at = if self.flags().contains(OFlag::O_APPEND) {
            file.inode.length().map_err(errno_of)?
        } else {
            check_offset(offset.unwrap_or(self.offset()))?
        };
        match context.max_file_bytes.saturating_sub(at) {
            0 => return context.exceed_file_limit(),
            allowed => bytes.truncate(allowed as usize),
        }

        let count = self.file.borrow_mut().write(context, at, bytes)?;
        if offset.is_none() {
            self.set_offset(at + count as u64);
        }
        Ok(count)
    }

    pub(crate) fn count_short_write(&self) {
        self.short_writes.update(|count| count + 1);
    }

    pub(crate) fn readiness(&self, pending: SignalSet) -> FileReadiness {
        // An epoll that contains itself is already borrowed.
        let Ok(file) = self.file.try_borrow_mut() else { return FileReadiness::NONE };
        let FileReadiness { events, edges } = file.readiness(pending);

        FileReadiness { events, edges: edges + self.short_writes.get() }
            .with(EpollFlags::EPOLLRDNORM, events.contains(EpollFlags::EPOLLIN))
            .with(EpollFlags::EPOLLWRNORM, events.contains(EpollFlags::EPOLLOUT))
    }
}

impl Drop for Description {
    fn drop(&mut self) {
        self.report(if self.is_writable() {
            InotifyMask::CLOSE_WRITE
        } else {
            InotifyMask::CLOSE_NOWRITE
        });
    }
}
