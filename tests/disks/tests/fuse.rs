//! A FUSE file system backed by the harness's simulated disk, so that a real process can suffer a simulated power
//! failure.
//!
//! The disk has a flat namespace. A path is stored as a file name with `>` for `/`, and a directory as an empty file
//! whose name ends in `>`. An fsync of any directory makes all names durable, as on file systems that journal their
//! metadata.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::{self, ErrorKind},
    path::Path,
    sync::mpsc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fuser::{
    BackgroundSession, BsdFileFlags, Config, Errno, FileAttr, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, LockOwner, MountOption, OpenFlags, Owner, RenameFlags,
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use harness::{
    Random,
    low_level::disk::{Disk, File},
};
use tempfile::TempDir;

/// The path separator in the disk's file names.
const SEPARATOR: char = '>';
/// The common sector size, and large enough to keep the simulation fast.
const SECTOR_BYTES: usize = 4_096;
/// Disables the kernel's entry and attribute caches, which a power failure would make stale.
const CACHE_TTL: Duration = Duration::ZERO;

/// A closure to run on the thread that owns the files.
type Job = Box<dyn FnOnce(&mut Files) + Send>;

/// A simulated host's disk, mounted on a temporary directory.
pub struct Machine {
    // Drop order matters: unmount before the directory is removed.
    session: Option<BackgroundSession>,
    mount_point: TempDir,
    files: Handle,
}

impl Machine {
    /// Mounts an empty disk. The seed determines what a power failure loses.
    ///
    /// # Errors
    ///
    /// This machine does not allow FUSE mounts.
    pub fn new(seed: u64) -> io::Result<Self> {
        let (jobs, receiver) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            // The simulated disk is not `Send`, so one thread owns it.
            let mut files = Files::new(seed);
            for job in receiver {
                job(&mut files);
            }
        });
        let mut machine =
            Self { session: None, mount_point: tempfile::tempdir()?, files: Handle(jobs) };
        machine.mount()?;
        Ok(machine)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        self.mount_point.path()
    }

    fn mount(&mut self) -> io::Result<()> {
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("orrery-tests".into())];
        self.session =
            Some(fuser::spawn_mount(self.files.clone(), self.mount_point.path(), &config)?);
        Ok(())
    }

    /// Simulates a power failure, and remounts. Every process with open files must already be dead.
    pub fn cut_power(&mut self) {
        let session = self.session.take().expect("the disk is mounted");
        session.umount_and_join().expect("no file is open");
        self.files.run(|files| {
            files.disk.power_off(&mut files.random);
            files.open.clear();
            files.paths.truncate(1);
        });
        self.mount().expect("the remount succeeds");
    }

    /// Runs `act` on the simulated disk.
    pub fn disk<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Disk, &mut Random) -> T + Send + 'static,
    ) -> T {
        self.files.run(|files| act(&files.disk, &mut files.random))
    }
}

/// The state of the mounted file system.
struct Files {
    disk: Disk,
    random: Random,
    /// The path of each inode, starting with the root (inode 1). `None` if the file was removed or replaced.
    paths: Vec<Option<String>>,
    open: BTreeMap<u64, File>,
    opened: u64,
}

impl Files {
    fn new(seed: u64) -> Self {
        Self {
            disk: Disk::with_sectors(SECTOR_BYTES),
            random: Random::new(seed, "power"),
            paths: vec![Some(String::new())],
            open: BTreeMap::new(),
            opened: 0,
        }
    }

    fn path(&self, inode: INodeNo) -> io::Result<&str> {
        let index = usize::try_from(inode.0 - 1).expect("few files");
        self.paths.get(index).and_then(Option::as_deref).ok_or(ErrorKind::NotFound.into())
    }

    /// Returns the disk file name of an entry of the directory `parent`.
    fn name(&self, parent: INodeNo, name: &str) -> io::Result<String> {
        Ok(format!("{}{name}", self.path(parent)?))
    }

    /// Returns a path's attributes, assigning it an inode number on first use.
    fn attributes(&mut self, path: &str) -> io::Result<FileAttr> {
        let is_directory = path.is_empty() || path.ends_with(SEPARATOR);
        let size = if path.is_empty() { 0 } else { self.disk.open(path)?.length()? };
        let known = self.paths.iter().position(|known| known.as_deref() == Some(path));
        let index = known.unwrap_or_else(|| {
            self.paths.push(Some(path.to_string()));
            self.paths.len() - 1
        });
        let (kind, perm) = if is_directory {
            (FileType::Directory, 0o755)
        } else {
            (FileType::RegularFile, 0o644)
        };
        Ok(FileAttr {
            ino: INodeNo(index as u64 + 1),
            size,
            blocks: size.div_ceil(512),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm,
            nlink: 1,
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            rdev: 0,
            flags: 0,
            blksize: 4_096,
        })
    }

    fn look_up(&mut self, parent: INodeNo, name: &str) -> io::Result<FileAttr> {
        let path = self.name(parent, name)?;
        self.attributes(&path).or_else(|_| self.attributes(&format!("{path}{SEPARATOR}")))
    }

    fn opened(&mut self, file: File) -> FileHandle {
        self.opened += 1;
        self.open.insert(self.opened, file);
        FileHandle(self.opened)
    }

    fn file(&self, handle: FileHandle) -> io::Result<&File> {
        self.open.get(&handle.0).ok_or(ErrorKind::InvalidInput.into())
    }

    /// Lists the names in a directory, and whether each is a directory.
    fn list(&self, directory: INodeNo) -> io::Result<Vec<(String, bool)>> {
        let prefix = self.path(directory)?;
        let names = self.disk.names()?.into_iter();
        let names = names.filter_map(|name| name.strip_prefix(prefix).map(String::from));
        let entry = |name: String| match name.strip_suffix(SEPARATOR) {
            Some(directory) => (directory.to_string(), true),
            None => (name, false),
        };
        Ok(names
            .map(entry)
            .filter(|(name, _)| !name.is_empty() && !name.contains(SEPARATOR))
            .collect())
    }

    fn remove(&mut self, parent: INodeNo, name: &str, is_directory: bool) -> io::Result<()> {
        let mut path = self.name(parent, name)?;
        if is_directory {
            path.push(SEPARATOR);
            let is_within = |name: &String| name.starts_with(&path) && *name != path;
            if self.disk.names()?.iter().any(is_within) {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            }
        }
        self.disk.remove(&path)?;
        self.forget(&path);
        Ok(())
    }

    fn forget(&mut self, path: &str) {
        for known in self.paths.iter_mut().filter(|known| known.as_deref() == Some(path)) {
            *known = None;
        }
    }

    /// Renames a file. The server never renames directories.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)?;
        self.forget(to);
        let known = self.paths.iter_mut().find(|known| known.as_deref() == Some(from));
        if let Some(known) = known {
            *known = Some(to.to_string());
        }
        Ok(())
    }
}

/// A handle to the thread that owns the files.
#[derive(Clone)]
struct Handle(mpsc::Sender<Job>);

impl Handle {
    fn run<T: Send + 'static>(&self, act: impl FnOnce(&mut Files) -> T + Send + 'static) -> T {
        let (done, result) = mpsc::channel();
        let job: Job = Box::new(move |files| done.send(act(files)).expect("the caller is waiting"));
        self.0.send(job).expect("the thread outlives all handles");
        result.recv().expect("no job panics")
    }

    fn try_run<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Errno> {
        // fuser converts an error without an OS code to EIO, whatever its kind, and a lookup must return ENOENT.
        self.run(act).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Errno::ENOENT,
            ErrorKind::AlreadyExists => Errno::EEXIST,
            ErrorKind::DirectoryNotEmpty => Errno::ENOTEMPTY,
            ErrorKind::StorageFull => Errno::ENOSPC,
            _ => Errno::EIO,
        })
    }

    fn run_and_reply(
        &self,
        reply: ReplyEmpty,
        act: impl FnOnce(&mut Files) -> io::Result<()> + Send + 'static,
    ) {
        match self.try_run(act) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }
}

fn text(name: &OsStr) -> String {
    name.to_string_lossy().into_owned()
}

impl Filesystem for Handle {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = text(name);
        match self.try_run(move |files| files.look_up(parent, &name)) {
            Ok(found) => reply.entry(&CACHE_TTL, &found, Generation(0)),
            Err(error) => reply.error(error),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let get_attributes = move |files: &mut Files| {
            let path = files.path(inode)?.to_string();
            files.attributes(&path)
        };
        match self.try_run(get_attributes) {
            Ok(found) => reply.attr(&CACHE_TTL, &found),
            Err(error) => reply.error(error),
        }
    }

    /// Rejects truncation, which the server does not use, and ignores all other attributes.
    fn setattr(
        &self,
        request: &Request,
        inode: INodeNo,
        _: Option<u32>,
        _: Option<u32>,
        _: Option<u32>,
        size: Option<u64>,
        _: Option<TimeOrNow>,
        _: Option<TimeOrNow>,
        _: Option<SystemTime>,
        handle: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        match size {
            Some(_) => reply.error(Errno::ENOSYS),
            None => self.getattr(request, inode, handle, reply),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: u32,
        _: u32,
        _: Owner,
        reply: ReplyEntry,
    ) {
        let name = text(name);
        let make = move |files: &mut Files| {
            let path = format!("{}{SEPARATOR}", files.name(parent, &name)?);
            files.disk.create(&path)?;
            files.attributes(&path)
        };
        match self.try_run(make) {
            Ok(attributes) => reply.entry(&CACHE_TTL, &attributes, Generation(0)),
            Err(error) => reply.error(error),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.run_and_reply(reply, move |files| files.remove(parent, &name, false));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.run_and_reply(reply, move |files| files.remove(parent, &name, true));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let name = text(name);
        let new_name = text(new_name);
        self.run_and_reply(reply, move |files| {
            let from = files.name(parent, &name)?;
            let to = files.name(new_parent, &new_name)?;
            files.rename(&from, &to)
        });
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _: u32,
        _: u32,
        _: i32,
        _: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        let name = text(name);
        let make = move |files: &mut Files| {
            let path = files.name(parent, &name)?;
            let file = files.disk.create(&path)?;
            Ok((files.attributes(&path)?, files.opened(file)))
        };
        match self.try_run(make) {
            Ok((attributes, handle)) => {
                reply.created(
                    &CACHE_TTL,
                    &attributes,
                    Generation(0),
                    handle,
                    FopenFlags::FOPEN_DIRECT_IO,
                );
            }
            Err(error) => reply.error(error),
        }
    }

    fn open(&self, _: &Request, inode: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let open = move |files: &mut Files| {
            let file = files.disk.open(files.path(inode)?)?;
            Ok(files.opened(file))
        };
        match self.try_run(open) {
            // Bypass the page cache, which would survive a simulated power failure.
            Ok(handle) => reply.opened(handle, FopenFlags::FOPEN_DIRECT_IO),
            Err(error) => reply.error(error),
        }
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        at: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let read = move |files: &mut Files| {
            let mut bytes = vec![0; size as usize];
            let count = files.file(handle)?.read_at(at, &mut bytes)?;
            bytes.truncate(count);
            Ok(bytes)
        };
        match self.try_run(read) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (bytes, length) = (bytes.to_vec(), bytes.len());
        match self.try_run(move |files| files.file(handle)?.write_at(at, &bytes)) {
            Ok(()) => reply.written(u32::try_from(length).expect("a FUSE write fits in u32")),
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.run_and_reply(reply, move |files| {
            files.open.remove(&handle.0);
            Ok(())
        });
    }

    fn fsync(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.run_and_reply(reply, move |files| files.file(handle)?.sync());
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.run_and_reply(reply, |files| files.disk.sync_names());
    }

    fn readdir(
        &self,
        _: &Request,
        directory: INodeNo,
        _: FileHandle,
        from: u64,
        mut reply: ReplyDirectory,
    ) {
        let entries = match self.try_run(move |files| files.list(directory)) {
            Ok(entries) => entries,
            Err(error) => return reply.error(error),
        };
        let own = [".", ".."].map(|name| (name.to_string(), true));
        for (offset, (name, is_directory)) in (1_u64..).zip(own.into_iter().chain(entries)) {
            let kind = if is_directory { FileType::Directory } else { FileType::RegularFile };
            // The inode number is a placeholder: the kernel looks up each name.
            if offset > from && reply.add(INodeNo(u64::MAX), offset, kind, name) {
                break;
            }
        }
        reply.ok();
    }
}
