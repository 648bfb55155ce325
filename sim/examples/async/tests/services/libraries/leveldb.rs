//! rusty-leveldb on simulated files, through its `Env`.

use std::{
    cell::RefCell,
    io::{self, Read, Write},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    rc::Rc,
};

use harness::{
    Input, Io, NoMessage, Node, Sim,
    fs::{self, File},
    specs::{Register, RegisterRequest},
};
use rusty_leveldb::{
    DB, Options, Result,
    env::{Env, FileLock, Logger, RandomAccess},
    infolog,
};

use crate::{minimal_failure, requests};

/// Makes recovery start a new log and a new manifest, where by default it appends to the old ones.
const NO_REUSE: &str = "no reuse";

/// A file that fsyncs every write. The crate itself never fsyncs, so any power failure would otherwise lose data.
struct SyncedFile(File);

impl Write for SyncedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes)?;
        self.0.sync_all()?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl RandomAccess for SyncedFile {
    fn read_at(&self, offset: usize, out: &mut [u8]) -> Result<usize> {
        Ok(self.0.read_at(out, offset as u64)?)
    }
}

struct SimulatedEnv;

impl Env for SimulatedEnv {
    fn open_sequential_file(&self, path: &Path) -> Result<Box<dyn Read>> {
        // A killed process may have left a write in the page cache, which recovery must not serve unless it is durable.
        let file = File::open(path)?;
        file.sync_all()?;
        Ok(Box::new(file))
    }

    fn open_random_access_file(&self, path: &Path) -> Result<Box<dyn RandomAccess>> {
        Ok(Box::new(SyncedFile(File::open(path)?)))
    }

    fn open_writable_file(&self, path: &Path) -> Result<Box<dyn Write>> {
        Ok(Box::new(SyncedFile(File::create(path)?)))
    }

    fn open_appendable_file(&self, path: &Path) -> Result<Box<dyn Write>> {
        Ok(Box::new(SyncedFile(File::options().create(true).append(true).open(path)?)))
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        Ok(fs::exists(path)?)
    }

    fn children(&self, path: &Path) -> Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().into())).collect()
    }

    fn size_of(&self, path: &Path) -> Result<usize> {
        Ok(fs::metadata(path)?.len() as usize)
    }

    fn delete(&self, path: &Path) -> Result<()> {
        Ok(fs::remove_file(path)?)
    }

    fn mkdir(&self, path: &Path) -> Result<()> {
        Ok(fs::create_dir_all(path)?)
    }

    fn rmdir(&self, path: &Path) -> Result<()> {
        Ok(fs::remove_dir_all(path)?)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        Ok(fs::rename(from, to)?)
    }

    fn lock(&self, _: &Path) -> Result<FileLock> {
        Ok(FileLock { id: String::new() })
    }

    fn unlock(&self, _: FileLock) -> Result<()> {
        Ok(())
    }

    fn new_logger(&self, _: &Path) -> Result<Logger> {
        Ok(Logger::new(Box::new(io::sink())))
    }

    fn micros(&self) -> u64 {
        0
    }

    fn sleep_for(&self, _: u32) {}
}

struct LevelDb(DB);

impl Node for LevelDb {
    type Message = NoMessage;
    type Record = ();
    type Spec = Register;

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let mut options = Options { env: Rc::new(Box::new(SimulatedEnv)), ..Options::default() };
        options.log = Some(Rc::new(RefCell::new(infolog::Logger(Box::new(io::sink())))));
        if io.has_flag(NO_REUSE) {
            options.reuse_logs = false;
            options.reuse_manifest = false;
        }

        Self(DB::open("leveldb", options).unwrap())
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };
        if let RegisterRequest::Write(value) = request {
            self.0.put(b"register", &value.to_le_bytes()).unwrap();
            self.0.flush().unwrap();
        }

        let stored = self.0.get(b"register");
        io.reply(id, stored.map_or(0, |bytes| u64::from_le_bytes(bytes[..].try_into().unwrap())));
    }
}

fn sim() -> Sim<LevelDb> {
    Sim::new().hooks(hooks::install()).strict_disks(false).requests(10)
}

#[test]
fn reused_log_with_a_torn_tail_loses_a_write() {
    let failure = minimal_failure(sim());
    assert_eq!(failure.violation.property, "linearizability", "{failure}");
    assert!(requests(&failure) <= 5, "{failure}");
}

#[test]
fn new_log_after_each_crash_keeps_writes() {
    sim().flag(NO_REUSE).seeds(40).check();
}
