//! The calls that open and change files. Those of the node's own are the harness's disk model.

use std::os::unix::fs::FileExt as _;

use harness::guest::InodeKind;
use libc::*;
use nix::errno::Errno;

use super::{
    namespace::{Location, Mount, OwnFile, OwnPath, errno_of},
    object::{Description, Directory, Object},
    state::{OK, Outcome, Supervisor, Wait, value},
    system_files::SystemFile,
};

/// How often a thread polls whether a stalled disk has recovered.
const STALL_POLL_NS: u64 = 10_000_000;

/// A path in the program's memory, with the descriptor of the directory to which it is relative.
pub(super) struct PathArgument {
    pub(super) directory: c_int,
    pub(super) address: u64,
}

impl Supervisor {
    pub(super) fn open(&mut self, directory: c_int, path: u64, flags: c_int, mode: u32) -> Outcome {
        if flags & O_TMPFILE == O_TMPFILE {
            return Err(Errno::ENOTSUP);
        }

        // An exclusive creation does not follow a link, so even one that dangles makes it fail.
        let is_exclusive = flags & (O_CREAT | O_EXCL) == O_CREAT | O_EXCL;
        let location = self.locate(directory, path, flags & O_NOFOLLOW == 0 && !is_exclusive)?;

        let kind = match self.status_at(&location) {
            Err(Errno::ENOENT) if flags & O_CREAT != 0 => {
                let file = self.create_inode(location, InodeKind::File, mode)?;
                return self.create(Object::File(file), flags);
            }
            status => status?.kind(),
        };

        let writes = flags & O_ACCMODE != O_RDONLY;
        match kind {
            _ if is_exclusive => Err(Errno::EEXIST),
            S_IFLNK => Err(Errno::ELOOP),
            S_IFDIR if writes => Err(Errno::EISDIR),
            S_IFDIR => {
                let own = if let Location::Own(own) = &location { Some(own.open()?) } else { None };
                self.create(
                    Object::Directory(Directory { location, own, entries: Vec::new() }),
                    flags,
                )
            }
            _ if flags & O_DIRECTORY != 0 => Err(Errno::ENOTDIR),
            _ => self.open_existing(location, kind, flags),
        }
    }

    /// Opens anything but a directory.
    fn open_existing(&mut self, location: Location, kind: mode_t, flags: c_int) -> Outcome {
        let writes = flags & O_ACCMODE != O_RDONLY;
        let system_file =
            if let Location::System(path) = &location { self.system_file(path) } else { None };

        let object = match (system_file, location) {
            (Some(SystemFile::Descriptor(fd)), _) => {
                return self.duplicate(fd, 0, flags & O_CLOEXEC != 0);
            }
            (Some(SystemFile::Device(device)), _) => Object::Device(device),
            (Some(SystemFile::Text(text)), _) if !writes => Object::Text(text.into_bytes()),
            (_, Location::Host(path)) if kind != S_IFREG => {
                return self
                    .refuse(format_args!("{path}, which is not a regular file"), Errno::ENXIO);
            }
            (_, Location::Host(path)) if !writes => {
                Object::HostFile { file: std::fs::File::open(&path).map_err(errno_of)?, path }
            }
            _ if kind != S_IFREG => return Err(Errno::ENXIO),
            (_, location) => {
                // Opening a file of the host or a made-up one for writing also comes here, and is refused.
                let file = self.own(location)?.open()?;
                if writes && flags & O_TRUNC != 0 {
                    self.set_length(&file, 0)?;
                }
                Object::File(file)
            }
        };
        self.create(object, flags)
    }

    pub(super) fn create_inode(
        &mut self,
        location: Location,
        kind: InodeKind,
        mode: u32,
    ) -> Result<OwnFile, Errno> {
        if self.status_at(&location).is_ok() {
            return Err(Errno::EEXIST);
        }

        let own = self.own(location)?;
        let inode = self.changed(own.volume.create(&own.path, kind))?;
        inode.set_mode(mode & 0o7777 & !self.process().umask).map_err(errno_of)?;
        own.open()
    }

    /// Handles `memfd_create`, with a temporary file whose name is removed at once.
    pub(super) fn create_memory_file(&mut self, flags: u32) -> Outcome {
        let path = format!("/dev/shm/memfd:{}", self.next_number());
        let location = self.namespace.location_of(&path);
        let file = self.create_inode(location, InodeKind::File, 0o600)?;
        file.inode.volume().remove_file(&path[1..]).map_err(errno_of)?;

        self.create(
            Object::File(file),
            if flags & MFD_CLOEXEC == 0 { O_RDWR } else { O_RDWR | O_CLOEXEC },
        )
    }

    pub(super) fn make_directory(&mut self, directory: c_int, path: u64, mode: u32) -> Outcome {
        let location = self.locate(directory, path, false)?;
        self.create_inode(location, InodeKind::Directory, mode).and(OK)
    }

    pub(super) fn symlink(&mut self, target: u64, directory: c_int, path: u64) -> Outcome {
        let target = self.load_path(target)?;
        let location = self.locate(directory, path, false)?;
        self.create_inode(location, InodeKind::Symlink(target), 0o777).and(OK)
    }

    /// Resolves a path that exists, and that the program may change.
    fn existing(&mut self, directory: c_int, path: u64, follows: bool) -> Result<OwnPath, Errno> {
        let location = self.locate(directory, path, follows)?;
        self.status_at(&location)?;
        self.own(location)
    }

    pub(super) fn remove(&mut self, directory: c_int, path: u64, flags: c_int) -> Outcome {
        let OwnPath { volume, path, .. } = self.existing(directory, path, false)?;
        let removed = if flags & AT_REMOVEDIR == 0 {
            volume.remove_file(&path)
        } else {
            volume.remove_directory(&path)
        };
        self.changed(removed).and(OK)
    }

    /// Resolves the old and the new name of a rename or a link.
    fn two_paths(&mut self, old: PathArgument, new: PathArgument) -> Result<[OwnPath; 2], Errno> {
        let old = self.existing(old.directory, old.address, false)?;
        let new = self.locate(new.directory, new.address, false)?;
        let new = self.own(new)?;
        if old.mount == new.mount { Ok([old, new]) } else { Err(Errno::EXDEV) }
    }

    pub(super) fn rename(&mut self, old: PathArgument, new: PathArgument, flags: u32) -> Outcome {
        let [old, new] = self.two_paths(old, new)?;
        if flags & !RENAME_NOREPLACE != 0 {
            return self.refuse("a rename that exchanges two files", Errno::EINVAL);
        }
        if flags == RENAME_NOREPLACE && new.volume.status(&new.path).is_ok() {
            return Err(Errno::EEXIST);
        }

        self.changed(old.volume.rename(&old.path, &new.path)).and(OK)
    }

    pub(super) fn link(&mut self, old: PathArgument, new: PathArgument) -> Outcome {
        let [old, new] = self.two_paths(old, new)?;
        self.changed(old.volume.link(&old.path, &new.path)).and(OK)
    }

    pub(super) fn change_mode(&mut self, directory: c_int, path: u64, mode: u32) -> Outcome {
        let file = self.existing(directory, path, true)?.open()?;
        file.inode.set_mode(mode & 0o7777).map_err(errno_of).and(OK)
    }

    pub(super) fn change_mode_of(&mut self, fd: c_int, mode: u32) -> Outcome {
        let Some(file) = self.description(fd)?.own_file() else { return OK };
        file.inode.set_mode(mode & 0o7777).map_err(errno_of).and(OK)
    }

    pub(super) fn read_file(
        &mut self,
        file: &OwnFile,
        at: u64,
        length: usize,
    ) -> Result<Vec<u8>, Errno> {
        let mut bytes = vec![0; length];

        // The memory of a writable mapping may be newer than the inode.
        let read = match self.mapped.get(&file.key) {
            Some(mapped) if mapped.is_writable => mapped.memory.read_exact_at(&mut bytes, at),
            _ => file.inode.read_at(at, &mut bytes).map(drop),
        };
        read.map_err(errno_of)?;
        Ok(bytes)
    }

    pub(super) fn write_file(
        &mut self,
        description: &Description,
        offset: Option<u64>,
        bytes: &[u8],
    ) -> Result<(), Errno> {
        let file = description.own_file().ok_or(Errno::EBADF)?;
        let at = if description.has_flag(O_APPEND) {
            file.inode.length().map_err(errno_of)?
        } else {
            offset.unwrap_or(description.offset.get())
        };
        if at > i64::MAX as u64 {
            return Err(Errno::EINVAL);
        }

        // The file's mappings must show the write too, even if it has failed halfway.
        let written = file.inode.write_at(at, bytes);
        if let Some(mapped) = self.mapped.get(&file.key) {
            // On a full disk only a part has been written.
            let length = file.inode.length().map_err(errno_of)?;
            let kept = &bytes[..bytes.len().min(length.saturating_sub(at) as usize)];
            mapped.memory.write_all_at(kept, at).map_err(errno_of)?;
        }
        self.changed(written)?;

        if offset.is_none() {
            description.offset.set(at + bytes.len() as u64);
        }
        Ok(())
    }

    fn set_length(&mut self, file: &OwnFile, length: u64) -> Outcome {
        if length > i64::MAX as u64 {
            return Err(Errno::EINVAL);
        }

        self.changed(file.inode.set_len(length))?;
        if let Some(mapped) = self.mapped.get(&file.key) {
            mapped.memory.set_len(length).map_err(errno_of)?;
        }
        OK
    }

    fn writable_file(&mut self, fd: c_int) -> Result<OwnFile, Errno> {
        let description = self.description(fd)?;
        description.own_file().filter(|_| description.is_writable()).ok_or(Errno::EINVAL)
    }

    pub(super) fn truncate(&mut self, path: u64, length: u64) -> Outcome {
        let file = self.existing(AT_FDCWD, path, true)?.open()?;
        self.set_length(&file, length)
    }

    pub(super) fn resize(&mut self, fd: c_int, length: u64) -> Outcome {
        let file = self.writable_file(fd)?;
        self.set_length(&file, length)
    }

    pub(super) fn allocate(&mut self, fd: c_int, mode: c_int, at: u64, length: u64) -> Outcome {
        let file = self.writable_file(fd)?;
        match mode {
            0 => {
                let present = file.inode.length().map_err(errno_of)?;
                self.set_length(&file, at.saturating_add(length).max(present))
            }
            FALLOC_FL_KEEP_SIZE => OK,
            _ => self.refuse("holes in files", Errno::ENOTSUP),
        }
    }

    pub(super) fn fsync(&mut self, fd: c_int) -> Outcome {
        let description = self.description(fd)?;
        if let Some(file) = description.own_file() {
            return self.sync_file(&file, 0);
        }

        let is_read_only =
            matches!(*description.object.borrow(), Object::HostFile { .. } | Object::Directory(_));
        if is_read_only { OK } else { Err(Errno::EINVAL) }
    }

    /// Waits for the disk, while other threads run, and returns `result`. `sync` takes effect at the start or at the end of the
    /// wait, so a write during it may be missed.
    fn wait_for_disk(
        &mut self,
        result: usize,
        sync: impl FnOnce(&mut Self) -> Result<(), Errno>,
    ) -> Outcome {
        // The first attempt always parks. A later one comes after the latency, and ends the call unless the disk is
        // stalled.
        let volume = self.namespace.data.clone();
        let is_waiting = self.thread().progress.parked.is_some();
        let is_complete = is_waiting && !volume.is_stalled();

        // The seed chooses between the first attempt and the last, and `is_synced` keeps it from being both.
        let is_due = is_complete || !is_waiting && volume.fsync_takes_effect_early();
        if is_due && !std::mem::replace(&mut self.thread().progress.is_synced, true) {
            sync(self)?;
        }
        if is_complete {
            return value(result);
        }

        // Each wait needs a new deadline, and a timeout above zero. Otherwise `wait` would end the call at once.
        let latency =
            if is_waiting { STALL_POLL_NS } else { volume.fsync_latency().as_nanos() as u64 };
        self.thread().progress.deadline = None;
        self.wait(Wait::Disk, Some(latency.max(1)), OK)
    }

    fn make_durable(&mut self, file: &OwnFile) -> Result<(), Errno> {
        self.flush_mapping(file.key)?;
        self.changed(file.inode.sync())
    }

    /// Makes a file durable, and ends the call with `result`. A temporary file does not survive a restart, so it needs
    /// no wait.
    pub(super) fn sync_file(&mut self, file: &OwnFile, result: usize) -> Outcome {
        if file.key.mount == Mount::Temporary {
            return value(result);
        }
        self.wait_for_disk(result, |supervisor| supervisor.make_durable(file))
    }

    /// Makes every file of the node durable.
    pub(super) fn sync_volume(&mut self) -> Outcome {
        self.wait_for_disk(0, |supervisor| {
            let volume = supervisor.namespace.data.clone();
            let mut paths = vec![String::new()];
            while let Some(path) = paths.pop() {
                let prefix = if path.is_empty() { "" } else { "/" };
                let entries = volume.list(&path).unwrap_or_default();
                paths.extend(entries.into_iter().map(|(name, _)| format!("{path}{prefix}{name}")));

                let file = OwnPath { mount: Mount::Data, volume: volume.clone(), path }.open()?;
                supervisor.make_durable(&file)?;
            }
            Ok(())
        })
    }

    pub(super) fn seek(&mut self, fd: c_int, distance: i64, whence: c_int) -> Outcome {
        let description = self.description(fd)?;
        let status = self.status_of(&description)?;
        if ![S_IFREG, S_IFDIR, S_IFCHR].contains(&status.kind()) {
            return Err(Errno::ESPIPE);
        }

        // No file has holes, so its data begins anywhere and its only hole is at its end.
        let offset = match whence {
            SEEK_SET => u64::try_from(distance).ok(),
            SEEK_CUR => description.offset.get().checked_add_signed(distance),
            SEEK_END => status.length.checked_add_signed(distance),
            SEEK_DATA | SEEK_HOLE if distance as u64 >= status.length => return Err(Errno::ENXIO),
            SEEK_DATA => Some(distance as u64),
            SEEK_HOLE => Some(status.length),
            _ => None,
        };
        let offset = offset.filter(|offset| i64::try_from(*offset).is_ok()).ok_or(Errno::EINVAL)?;
        description.offset.set(offset);
        value(offset)
    }

    pub(super) fn change_directory(&mut self, path: u64) -> Outcome {
        let location = self.locate(AT_FDCWD, path, true)?;
        self.enter(&location)
    }

    pub(super) fn enter_directory(&mut self, fd: c_int) -> Outcome {
        let path = self.path_of(fd)?.ok_or(Errno::ENOTDIR)?;
        self.enter(&self.namespace.location_of(&path))
    }

    fn enter(&mut self, location: &Location) -> Outcome {
        if self.status_at(location)?.kind() != S_IFDIR {
            return Err(Errno::ENOTDIR);
        }
        self.process().directory = location.absolute();
        OK
    }
}
