//! The harness's simulated disk as a file system of this machine: a real process keeps its data on it, and its power can
//! be cut.
//!
//! The disk has one folder of files. A path is a name there, with `>` for `/`; a folder is an empty file whose name ends
//! so. All names are safe together, whichever folder is synced, as on file systems that journal their metadata.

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
    disk::{Disk, File},
    random::Random,
};
use tempfile::TempDir;

/// Between the names of a path.
const IN: char = '>';
/// As most disks have them, and few enough to be quick.
const SECTOR_BYTES: usize = 4_096;
/// The system asks again each time: after a loss of power much is different.
const KNOWN_FOR: Duration = Duration::ZERO;

/// Something that is done where the files are.
type Job = Box<dyn FnOnce(&mut Files) + Send>;

/// A machine's disk, under a folder of this machine.
pub struct Machine {
    // In this order: the folder goes when nothing is mounted there.
    session: Option<BackgroundSession>,
    place: TempDir,
    files: Handle,
}

impl Machine {
    /// An empty disk. What it loses depends on the seed.
    ///
    /// # Errors
    ///
    /// This machine does not let us mount.
    pub fn new(seed: u64) -> io::Result<Self> {
        let (jobs, to_do) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            // The simulated disk belongs to one thread.
            let mut files = Files::new(seed);
            to_do.into_iter().for_each(|job| job(&mut files));
        });
        let mut machine = Self { session: None, place: tempfile::tempdir()?, files: Handle(jobs) };
        machine.mount()?;
        Ok(machine)
    }

    /// Where its files are.
    pub fn path(&self) -> &Path {
        self.place.path()
    }

    fn mount(&mut self) -> io::Result<()> {
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("orrery-tests".into())];
        self.session = Some(fuser::spawn_mount(self.files.clone(), self.place.path(), &config)?);
        Ok(())
    }

    /// The power fails, and is there again: all processes that had files open have to be dead.
    pub fn cut_power(&mut self) {
        let session = self.session.take().expect("it is mounted");
        session.umount_and_join().expect("nobody has a file open");
        self.files.run(|files| {
            files.disk.power_off(&mut files.random);
            files.open.clear();
            files.paths.truncate(1);
        });
        self.mount().expect("it was mounted before");
    }

    /// Does something with the disk.
    pub fn disk<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Disk, &mut Random) -> T + Send + 'static,
    ) -> T {
        self.files.run(|files| act(&files.disk, &mut files.random))
    }
}

/// The files, as what is mounted has them.
struct Files {
    disk: Disk,
    random: Random,
    /// The path of each number that was given out, from 1, the root, on. None: it has another number, or is gone.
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

    fn path(&self, number: INodeNo) -> io::Result<&str> {
        let place = usize::try_from(number.0 - 1).expect("few files");
        self.paths.get(place).and_then(Option::as_deref).ok_or(ErrorKind::NotFound.into())
    }

    /// The name of something in a folder, as a file has it.
    fn name(&self, parent: INodeNo, name: &str) -> io::Result<String> {
        Ok(format!("{}{name}", self.path(parent)?))
    }

    /// What a path is, by its number.
    fn attributes(&mut self, path: &str) -> io::Result<FileAttr> {
        let is_folder = path.is_empty() || path.ends_with(IN);
        let size = if path.is_empty() { 0 } else { self.disk.open(path)?.length()? };
        let known = self.paths.iter().position(|known| known.as_deref() == Some(path));
        let place = known.unwrap_or_else(|| {
            self.paths.push(Some(path.to_string()));
            self.paths.len() - 1
        });
        let (kind, perm) = match is_folder {
            true => (FileType::Directory, 0o755),
            false => (FileType::RegularFile, 0o644),
        };
        Ok(FileAttr {
            ino: INodeNo(place as u64 + 1),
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
        self.attributes(&path).or_else(|_| self.attributes(&format!("{path}{IN}")))
    }

    fn opened(&mut self, file: File) -> FileHandle {
        self.opened += 1;
        self.open.insert(self.opened, file);
        FileHandle(self.opened)
    }

    fn file(&self, handle: FileHandle) -> io::Result<&File> {
        self.open.get(&handle.0).ok_or(ErrorKind::InvalidInput.into())
    }

    /// What is in a folder: the names there, and whether each is a folder.
    fn list(&self, folder: INodeNo) -> io::Result<Vec<(String, bool)>> {
        let within = self.path(folder)?;
        let names = self.disk.names()?.into_iter();
        let names = names.filter_map(|name| name.strip_prefix(within).map(String::from));
        let entry = |name: String| match name.strip_suffix(IN) {
            Some(folder) => (folder.to_string(), true),
            None => (name, false),
        };
        Ok(names.map(entry).filter(|(name, _)| !name.is_empty() && !name.contains(IN)).collect())
    }

    fn remove(&mut self, parent: INodeNo, name: &str, is_folder: bool) -> io::Result<()> {
        let mut path = self.name(parent, name)?;
        if is_folder {
            path.push(IN);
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
        self.paths.iter_mut().filter(|known| known.as_deref() == Some(path)).for_each(|known| {
            *known = None;
        });
    }

    /// Files only: no folder of ours gets another name.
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

/// The way to the thread that has the files.
#[derive(Clone)]
struct Handle(mpsc::Sender<Job>);

impl Handle {
    fn run<T: Send + 'static>(&self, act: impl FnOnce(&mut Files) -> T + Send + 'static) -> T {
        let (done, answer) = mpsc::channel();
        let job: Job = Box::new(move |files| done.send(act(files)).expect("somebody waits"));
        self.0.send(job).expect("the thread goes on for as long as anybody can ask");
        answer.recv().expect("no job panics")
    }

    fn ask<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Errno> {
        // fuser converts an error without an OS code to EIO, whatever its kind, and a lookup must return ENOENT.
        self.run(act).map_err(|why| match why.kind() {
            ErrorKind::NotFound => Errno::ENOENT,
            ErrorKind::AlreadyExists => Errno::EEXIST,
            ErrorKind::DirectoryNotEmpty => Errno::ENOTEMPTY,
            ErrorKind::StorageFull => Errno::ENOSPC,
            _ => Errno::EIO,
        })
    }

    fn answer(
        &self,
        reply: ReplyEmpty,
        act: impl FnOnce(&mut Files) -> io::Result<()> + Send + 'static,
    ) {
        match self.ask(act) {
            Ok(()) => reply.ok(),
            Err(why) => reply.error(why),
        }
    }
}

fn text(name: &OsStr) -> String {
    name.to_string_lossy().into_owned()
}

impl Filesystem for Handle {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = text(name);
        match self.ask(move |files| files.look_up(parent, &name)) {
            Ok(found) => reply.entry(&KNOWN_FOR, &found, Generation(0)),
            Err(why) => reply.error(why),
        }
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let look = move |files: &mut Files| {
            let path = files.path(number)?.to_string();
            files.attributes(&path)
        };
        match self.ask(look) {
            Ok(found) => reply.attr(&KNOWN_FOR, &found),
            Err(why) => reply.error(why),
        }
    }

    /// Nobody here cuts a file off, and the rest is not kept.
    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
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
            None => self.getattr(request, number, handle, reply),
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
            let path = format!("{}{IN}", files.name(parent, &name)?);
            files.disk.create(&path)?;
            files.attributes(&path)
        };
        match self.ask(make) {
            Ok(made) => reply.entry(&KNOWN_FOR, &made, Generation(0)),
            Err(why) => reply.error(why),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.answer(reply, move |files| files.remove(parent, &name, false));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.answer(reply, move |files| files.remove(parent, &name, true));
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
        let (name, new_name) = (text(name), text(new_name));
        self.answer(reply, move |files| {
            let (from, to) = (files.name(parent, &name)?, files.name(new_parent, &new_name)?);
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
        match self.ask(make) {
            Ok((made, handle)) => {
                reply.created(
                    &KNOWN_FOR,
                    &made,
                    Generation(0),
                    handle,
                    FopenFlags::FOPEN_DIRECT_IO,
                );
            }
            Err(why) => reply.error(why),
        }
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let open = move |files: &mut Files| {
            let file = files.disk.open(files.path(number)?)?;
            Ok(files.opened(file))
        };
        match self.ask(open) {
            // What the system kept of a file would outlive a loss of power.
            Ok(handle) => reply.opened(handle, FopenFlags::FOPEN_DIRECT_IO),
            Err(why) => reply.error(why),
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
        match self.ask(read) {
            Ok(bytes) => reply.data(&bytes),
            Err(why) => reply.error(why),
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
        match self.ask(move |files| files.file(handle)?.write_at(at, &bytes)) {
            Ok(()) => reply.written(u32::try_from(length).expect("the system writes less")),
            Err(why) => reply.error(why),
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
        self.answer(reply, move |files| {
            files.open.remove(&handle.0);
            Ok(())
        });
    }

    fn fsync(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer(reply, move |files| files.file(handle)?.sync());
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer(reply, |files| files.disk.sync_names());
    }

    fn readdir(
        &self,
        _: &Request,
        folder: INodeNo,
        _: FileHandle,
        from: u64,
        mut reply: ReplyDirectory,
    ) {
        let entries = match self.ask(move |files| files.list(folder)) {
            Ok(entries) => entries,
            Err(why) => return reply.error(why),
        };
        let own = [".", ".."].map(|name| (name.to_string(), true));
        for (place, (name, is_folder)) in (1_u64..).zip(own.into_iter().chain(entries)) {
            let kind = if is_folder { FileType::Directory } else { FileType::RegularFile };
            // A number that nobody asks for: the system looks each name up.
            if place > from && reply.add(INodeNo(u64::MAX), place, kind, name) {
                break;
            }
        }
        reply.ok();
    }
}
