//! The files of a backup: one for each part of the slots, a line of JSON for each record, and a checksum at the end.
//! A part has its name only once it is whole and on the disk.

use std::{
    fs::{self, File, TryLockError},
    io::{BufRead as _, BufReader, BufWriter, Read as _, Write as _},
    ops::RangeInclusive,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use crc32c::crc32c_append;
use serde::{Deserialize, Serialize};

use crate::{
    cli::client::escape::Written,
    core::{
        record::{Record, Version},
        ring::RING_SIZE,
        time::{Deadline, Timestamp},
        types::{Key, NodeId, Value},
    },
    journal::directory::create_private_dir,
};

/// The version of the format. Version 1 had texts only, and version 2 no deadlines; they are read as they are.
const FORMAT: u32 = 3;
/// How many slots a part has.
const SLOTS: u16 = 256;
/// The longest line, in bytes: one with a key and a value of the longest kind that any node takes, escaped.
const MOST: u64 = 8 * 1024 * 1024;

/// The first line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    orrery_backup: u32,
    /// The cluster that it is of.
    pub cluster: String,
    first_slot: u16,
    last_slot: u16,
}

/// A line of a record.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Written,
    time: u64,
    node: u32,
    value: Option<Written>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Deadline>,
}

/// The last line. The checksum is over all lines before it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct End {
    records: u64,
    crc32c: String,
}

/// The folder of a backup.
#[derive(Debug)]
pub struct Parts {
    path: PathBuf,
    /// The folder itself: locked, where it is written to.
    this: File,
}

impl Parts {
    /// All parts, by their slots.
    pub fn all() -> impl Iterator<Item = RangeInclusive<u16>> {
        (0..RING_SIZE).step_by(SLOTS.into()).map(|first| first..=first + (SLOTS - 1))
    }

    /// A folder to write to, made if it is not there. Nobody else writes to it.
    ///
    /// # Errors
    ///
    /// It can't be made, or another command writes to it.
    pub fn make(folder: &Path) -> Result<Self> {
        let shown = folder.display();
        create_private_dir(folder).with_context(|| format!("{shown} cannot be made"))?;
        let this = File::open(folder).with_context(|| format!("{shown} cannot be read"))?;
        match this.try_lock() {
            Ok(()) => Ok(Self { path: folder.to_path_buf(), this }),
            Err(TryLockError::WouldBlock) => {
                bail!(
                    "another command takes a backup into {shown}, or a node runs there; wait for it, or give another folder"
                )
            }
            Err(TryLockError::Error(why)) => Err(why).context(format!("{shown} cannot be locked")),
        }
    }

    /// A folder that has all parts of one cluster.
    ///
    /// # Errors
    ///
    /// It hasn't.
    pub fn open(folder: &Path) -> Result<Self> {
        let shown = folder.display();
        let unreadable = || format!("{shown} cannot be read");
        // Before it is opened: opening a named pipe blocks.
        let is_dir = fs::metadata(folder).with_context(unreadable)?.is_dir();
        ensure!(is_dir, "{shown} is a file; a backup is a folder");
        let this = File::open(folder).with_context(unreadable)?;
        let parts = Self { path: folder.to_path_buf(), this };
        let all = Self::all().count();
        let missing = Self::all().filter(|slots| !parts.path(slots).is_file()).count();
        ensure!(missing < all, "{shown} has no backup in it");
        ensure!(
            missing == 0,
            "{shown} has {} of the {all} parts of a backup: it was not finished; orrery backup {shown} resumes it",
            all - missing
        );
        Ok(parts)
    }

    fn path(&self, slots: &RangeInclusive<u16>) -> PathBuf {
        self.path.join(format!("slots-{:05}-{:05}.jsonl", slots.start(), slots.end()))
    }

    /// Whether a part is there.
    pub fn has(&self, slots: &RangeInclusive<u16>) -> bool {
        self.path(slots).is_file()
    }

    /// Begins to read a part.
    ///
    /// # Errors
    ///
    /// It is not there, or it does not begin as one.
    pub fn read(&self, slots: &RangeInclusive<u16>) -> Result<Part> {
        let path = self.path(slots);
        let shown = path.display().to_string();
        let file = File::open(&path).with_context(|| format!("{shown} cannot be read"))?;
        let mut part = Part {
            shown,
            reader: BufReader::new(file),
            checksum: 0,
            records: 0,
            cluster: String::new(),
        };
        let line = part.line()?;
        let Ok(head) = serde_json::from_slice::<Head>(&line) else {
            bail!("{} does not begin as a part of a backup", part.shown);
        };
        ensure!(
            (1..=FORMAT).contains(&head.orrery_backup),
            "{} has version {} of the format; this program reads versions 1 to {FORMAT}",
            part.shown,
            head.orrery_backup
        );
        let is_here = (head.first_slot, head.last_slot) == (*slots.start(), *slots.end());
        ensure!(is_here, "{} does not match its name", part.shown);
        part.cluster = head.cluster;
        part.checksum = crc32c_append(part.checksum, &line);
        Ok(part)
    }

    /// Writes a part, whose records come in several pieces. It has its name only once all of it is on the disk.
    ///
    /// # Errors
    ///
    /// The disk fails, or there is an error among the records.
    pub fn write(
        &self,
        cluster: &str,
        slots: &RangeInclusive<u16>,
        records: impl Iterator<Item = Result<Vec<(Key, Record)>>>,
    ) -> Result<()> {
        let path = self.path(slots);
        let unfinished = path.with_extension("unfinished");
        let unwritten = || format!("{} cannot be written", path.display());
        let mut writer = BufWriter::new(create_private(&unfinished).with_context(unwritten)?);
        let (mut checksum, mut count) = (0, 0);
        let mut add = |line: &[u8], writer: &mut BufWriter<File>| {
            checksum = crc32c_append(crc32c_append(checksum, line), b"\n");
            writer.write_all(line).and_then(|()| writer.write_all(b"\n")).with_context(unwritten)
        };
        let (first_slot, last_slot) = (*slots.start(), *slots.end());
        let head = Head { orrery_backup: FORMAT, cluster: cluster.into(), first_slot, last_slot };
        add(&serde_json::to_vec(&head)?, &mut writer)?;
        for some in records {
            for (key, record) in some? {
                add(&serde_json::to_vec(&Line::of(&key, &record))?, &mut writer)?;
                count += 1;
            }
        }
        let end = End { records: count, crc32c: format!("{:08x}", checksum) };
        let finish = || -> Result<()> {
            writer.write_all(&serde_json::to_vec(&end)?)?;
            writer.write_all(b"\n")?;
            writer.into_inner()?.sync_all()?;
            fs::rename(&unfinished, &path)?;
            Ok(self.this.sync_all()?)
        };
        finish().with_context(unwritten)
    }
}

/// Creates a file that only its owner can read. A leftover of that name is replaced, not reused: it may have wider
/// permissions, or be a symbolic link.
fn create_private(path: &Path) -> std::io::Result<File> {
    // If it cannot be removed, creating it reports the error.
    let _ = fs::remove_file(path);
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

impl Line {
    fn of(key: &Key, Record { version, value }: &Record) -> Self {
        Self {
            key: Written::of(key.as_bytes()),
            time: version.timestamp.0,
            node: version.node.0,
            value: value.as_ref().map(|value| Written::of(value.as_bytes())),
            until: value.as_ref().and_then(Value::deadline),
        }
    }
}

/// A part that is being read.
pub struct Part {
    shown: String,
    reader: BufReader<File>,
    /// Of the lines so far.
    checksum: u32,
    records: u64,
    /// The cluster that it is of.
    pub cluster: String,
}

impl Part {
    /// A line with its end.
    fn line(&mut self) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        let read = (&mut self.reader).take(MOST).read_until(b'\n', &mut line);
        read.with_context(|| format!("{} cannot be read", self.shown))?;
        ensure!(line.ends_with(b"\n"), "{} is not whole: its end is missing", self.shown);
        Ok(line)
    }

    /// The next record; none behind the last one, when all of them are as they were written.
    ///
    /// # Errors
    ///
    /// It can't be read, or is not as it was written.
    pub fn next(&mut self) -> Result<Option<(Key, Record)>> {
        let line = self.line()?;
        if let Some(record) = serde_json::from_slice(&line).ok().and_then(record) {
            self.checksum = crc32c_append(self.checksum, &line);
            self.records += 1;
            return Ok(Some(record));
        }
        let crc32c = format!("{:08x}", self.checksum);
        let end: Option<End> = serde_json::from_slice(&line).ok();
        let is_whole = end.is_some_and(|end| end.records == self.records && end.crc32c == crc32c);
        let is_end = self.reader.fill_buf().is_ok_and(<[u8]>::is_empty);
        ensure!(is_whole && is_end, "{} is damaged: it is not as it was written", self.shown);
        Ok(None)
    }
}

/// What a line says. None: it is no line of ours.
fn record(Line { key, time, node, value, until }: Line) -> Option<(Key, Record)> {
    let version = Version { timestamp: Timestamp(time), node: NodeId(node) };
    let value = match value {
        Some(value) => Some(Value::trusted(&value.into_bytes()?).until(until)),
        None => None,
    };
    Some((Key::trusted(&key.into_bytes()?), Record { version, value }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(time: u64, value: Option<&str>) -> Record {
        let version = Version { timestamp: Timestamp(time), node: NodeId(3) };
        Record { version, value: value.map(Value::trusted) }
    }

    fn read_all(parts: &Parts) -> Result<Vec<(Key, Record)>> {
        let mut part = parts.read(&(0..=255))?;
        assert_eq!(part.cluster, "c1");
        let mut found = Vec::new();
        while let Some(record) = part.next()? {
            found.push(record);
        }
        Ok(found)
    }

    #[test]
    fn a_part_is_read_as_it_was_written_and_refused_after_any_change() {
        let folder = tempfile::tempdir().unwrap();
        let parts = Parts::make(folder.path()).unwrap();
        let mut ends = written(3, Some("v"));
        ends.value = ends.value.map(|value| value.until(Deadline::try_from(5).ok()));
        let records = [
            (Key::trusted(""), written(u64::MAX, Some(""))),
            (Key::trusted("ends"), ends),
            (Key::trusted("two\nlines"), written(1, Some("\"\u{0}\u{1f980}"))),
            (Key::trusted(b"\xff"), written(2, None)),
            (Key::trusted("z"), written(0, None)),
        ];
        let (some, others) = records.split_at(2);
        let some = [some, &[], others].map(|some| Ok(some.to_vec()));
        parts.write("c1", &(0..=255), some.into_iter()).unwrap();
        assert_eq!(read_all(&parts).unwrap(), records);
        let path = parts.path(&(0..=255));
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            for changed in [bytes[..at].to_vec(), {
                let mut bytes = bytes.clone();
                bytes[at] ^= 1;
                bytes
            }] {
                // That of another cluster is found by who compares them.
                let is_name = changed.len() == bytes.len()
                    && (0..bytes.len()).contains(&at)
                    && bytes[at..].starts_with(b"c1")
                        | bytes[at.saturating_sub(1)..].starts_with(b"c1");
                fs::write(&path, &changed).unwrap();
                if !is_name {
                    assert!(read_all(&parts).is_err(), "byte {at}");
                }
            }
        }
        fs::write(&path, [&bytes[..], b"\n"].concat()).unwrap();
        assert!(read_all(&parts).is_err(), "something follows");
    }

    #[test]
    fn a_folder_without_all_parts_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let why = |parts: Result<Parts>| parts.unwrap_err().to_string();
        assert!(why(Parts::open(&folder.path().join("nowhere"))).contains("cannot be read"));
        assert!(why(Parts::open(folder.path())).contains("has no backup in it"));
        let parts = Parts::make(folder.path()).unwrap();
        assert!(why(Parts::make(folder.path())).contains("another command takes a backup into"));
        let fails = parts.write("c1", &(0..=255), [Err(anyhow::anyhow!("why"))].into_iter());
        assert_eq!(fails.unwrap_err().to_string(), "why");
        assert!(why(Parts::open(folder.path())).contains("has no backup in it"));
        parts.write("c1", &(0..=255), [].into_iter()).unwrap();
        assert!(why(Parts::open(folder.path())).contains("has 1 of the 64 parts"));
    }

    #[test]
    fn backup_is_private_and_replaces_a_leftover_symlink() {
        use std::os::unix::fs::{MetadataExt as _, symlink};
        let parent = tempfile::tempdir().unwrap();
        let (dir, other) = (parent.path().join("new/backup"), parent.path().join("other"));
        let parts = Parts::make(&dir).unwrap();
        let part = parts.path(&(0..=255));
        fs::write(&other, "untouched").unwrap();
        symlink(&other, part.with_extension("unfinished")).unwrap();
        parts.write("c1", &(0..=255), [].into_iter()).unwrap();
        let mode = |path: &Path| fs::symlink_metadata(path).unwrap().mode() & 0o777;
        assert_eq!((mode(&dir), mode(&part)), (0o700, 0o600));
        assert_eq!(fs::read(&other).unwrap(), b"untouched");
    }

    #[test]
    fn named_pipe_given_as_backup_is_rejected_without_blocking() {
        use rustix::fs::{CWD, Mode, mkfifoat};
        let parent = tempfile::tempdir().unwrap();
        let pipe = parent.path().join("pipe");
        mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).unwrap();
        assert!(Parts::open(&pipe).unwrap_err().to_string().contains("is a file"));
        assert!(Parts::make(&pipe).unwrap_err().to_string().contains("cannot be made"));
    }
}
