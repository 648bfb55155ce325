//! The backup format: one file (a *part*) per range of slots, with a header, one line of JSON per record, and a
//! checksum. A file gets its final name only when it is complete and durable.

use std::{
    fs::{self, File, TryLockError},
    io::{BufRead as _, BufReader, BufWriter, Read as _, Write as _},
    ops::RangeInclusive,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use crc32c::crc32c_append;
use serde::{Deserialize, Serialize};

use crate::{
    cli::client::escape::JsonBytes,
    core::{
        record::{Record, Version},
        ring::RING_SIZE,
        time::{Deadline, Timestamp},
        types::{Key, NodeId, Value},
    },
    journal::directory::create_private_dir,
};

/// The newest format version. All earlier ones are readable: 1 has only UTF-8 data, 2 has no expiry times, and 3 has no
/// versions with a step.
const FORMAT_VERSION: u32 = 4;
const SLOTS_PER_PART: u16 = 256;
/// Maximum line length: enough for the largest key and value that any node accepts, escaped.
const MAX_LINE_BYTES: u64 = 8 * 1024 * 1024;

/// The first line of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    orrery_backup: u32,
    /// The id of the source cluster.
    pub cluster: String,
    first_slot: u16,
    last_slot: u16,
}

/// The line of one record.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordLine {
    key: JsonBytes,
    time: u64,
    node: u32,
    value: Option<JsonBytes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Deadline>,
}

/// The last line of a file. The checksum covers all preceding lines.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Trailer {
    records: u64,
    crc32c: String,
}

/// A backup directory.
#[derive(Debug)]
pub struct BackupDir {
    path: PathBuf,
    /// A handle to the directory, locked while a backup writes to it.
    handle: File,
}

impl BackupDir {
    /// Returns the slot range of each part.
    pub fn all() -> impl Iterator<Item = RangeInclusive<u16>> {
        (0..RING_SIZE)
            .step_by(SLOTS_PER_PART.into())
            .map(|first| first..=first + (SLOTS_PER_PART - 1))
    }

    /// Creates the directory if it is missing, and locks it for writing.
    ///
    /// # Errors
    ///
    /// The directory cannot be created, or another process holds its lock.
    pub fn create(dir: &Path) -> Result<Self> {
        let display_path = dir.display();
        create_private_dir(dir).with_context(|| format!("cannot create {display_path}"))?;
        let handle = File::open(dir).with_context(|| format!("cannot read {display_path}"))?;
        match handle.try_lock() {
            Ok(()) => Ok(Self { path: dir.to_path_buf(), handle }),
            Err(TryLockError::WouldBlock) => {
                bail!(
                    "{display_path} is locked by another backup or a node; wait, or choose another directory"
                )
            }
            Err(TryLockError::Error(error)) => {
                Err(error).context(format!("cannot lock {display_path}"))
            }
        }
    }

    /// Opens a complete backup for reading.
    ///
    /// # Errors
    ///
    /// The directory is unreadable, or files are missing.
    pub fn open(dir: &Path) -> Result<Self> {
        let display_path = dir.display();
        let read_error = || format!("cannot read {display_path}");
        // Check the type first: opening a named pipe blocks.
        let is_dir = fs::metadata(dir).with_context(read_error)?.is_dir();
        ensure!(is_dir, "{display_path} is a file; a backup is a directory");
        let handle = File::open(dir).with_context(read_error)?;
        let parts = Self { path: dir.to_path_buf(), handle };
        let all = Self::all().count();
        let missing = Self::all().filter(|slots| !parts.path(slots).is_file()).count();
        ensure!(missing < all, "{display_path} contains no backup");
        ensure!(
            missing == 0,
            "{display_path} holds an incomplete backup ({} of {all} files); finish it with `orrery backup {display_path} --resume` at the cluster that it is from",
            all - missing
        );
        Ok(parts)
    }

    fn path(&self, slots: &RangeInclusive<u16>) -> PathBuf {
        self.path.join(format!("slots-{:05}-{:05}.jsonl", slots.start(), slots.end()))
    }

    /// Returns whether the part for these slots is complete.
    pub fn has(&self, slots: &RangeInclusive<u16>) -> bool {
        self.path(slots).is_file()
    }

    /// Returns the age of the oldest complete part, by its modification time.
    pub fn age(&self) -> Option<Duration> {
        let times =
            Self::all().filter_map(|slots| self.path(&slots).metadata().ok()?.modified().ok());
        times.min().map(|oldest| oldest.elapsed().unwrap_or_default())
    }

    /// Opens a part and validates its header.
    ///
    /// # Errors
    ///
    /// The file is missing, or its header is invalid.
    pub fn read(&self, slots: &RangeInclusive<u16>) -> Result<PartReader> {
        let path = self.path(slots);
        let display_path = path.display().to_string();
        let file = File::open(&path).with_context(|| format!("cannot read {display_path}"))?;
        let mut part = PartReader {
            display_path,
            reader: BufReader::new(file),
            checksum: 0,
            records: 0,
            cluster: String::new(),
        };
        let line = part.line()?;
        let Ok(header) = serde_json::from_slice::<Header>(&line) else {
            bail!("{} has no valid backup header", part.display_path);
        };
        ensure!(
            (1..=FORMAT_VERSION).contains(&header.orrery_backup),
            "{} has format version {}; this program reads versions 1 to {FORMAT_VERSION}",
            part.display_path,
            header.orrery_backup
        );
        let matches_name = (header.first_slot, header.last_slot) == (*slots.start(), *slots.end());
        ensure!(matches_name, "{} holds other slots than its name indicates", part.display_path);
        part.cluster = header.cluster;
        part.checksum = crc32c_append(part.checksum, &line);
        Ok(part)
    }

    /// Writes a part from chunks of records. The file gets its final name only after it is fsynced.
    ///
    /// # Errors
    ///
    /// An I/O operation fails, or `records` yields an error.
    pub fn write(
        &self,
        cluster: &str,
        slots: &RangeInclusive<u16>,
        records: impl Iterator<Item = Result<Vec<(Key, Record)>>>,
    ) -> Result<()> {
        let path = self.path(slots);
        let unfinished = path.with_extension("unfinished");
        let write_error = || format!("cannot write {}", path.display());
        let mut writer = BufWriter::new(create_private(&unfinished).with_context(write_error)?);
        let mut checksum = 0;
        let mut count = 0;
        let mut add = |line: &[u8], writer: &mut BufWriter<File>| {
            checksum = crc32c_append(crc32c_append(checksum, line), b"\n");
            writer.write_all(line).and_then(|()| writer.write_all(b"\n")).with_context(write_error)
        };
        let first_slot = *slots.start();
        let last_slot = *slots.end();
        let header = Header {
            orrery_backup: FORMAT_VERSION,
            cluster: cluster.into(),
            first_slot,
            last_slot,
        };
        add(&serde_json::to_vec(&header)?, &mut writer)?;
        for chunk in records {
            for (key, record) in chunk? {
                add(&serde_json::to_vec(&RecordLine::new(&key, &record))?, &mut writer)?;
                count += 1;
            }
        }
        let trailer = Trailer { records: count, crc32c: format!("{:08x}", checksum) };
        let finish = || -> Result<()> {
            writer.write_all(&serde_json::to_vec(&trailer)?)?;
            writer.write_all(b"\n")?;
            writer.into_inner()?.sync_all()?;
            fs::rename(&unfinished, &path)?;
            Ok(self.handle.sync_all()?)
        };
        finish().with_context(write_error)
    }
}

/// Creates a file that only its owner can read. A leftover of that name is replaced, not reused: it may have wider
/// permissions, or be a symbolic link.
fn create_private(path: &Path) -> std::io::Result<File> {
    // If it cannot be removed, creating it reports the error.
    let _ = fs::remove_file(path);
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

impl RecordLine {
    fn new(key: &Key, Record { version, value }: &Record) -> Self {
        Self {
            key: JsonBytes::new(key.as_bytes()),
            time: version.timestamp.0,
            node: version.node.0,
            value: value.as_ref().map(|value| JsonBytes::new(value.as_bytes())),
            until: value.as_ref().and_then(Value::deadline),
        }
    }
}

/// A streaming reader of one part, which verifies its checksum.
pub struct PartReader {
    display_path: String,
    reader: BufReader<File>,
    /// The checksum of the lines read so far.
    checksum: u32,
    records: u64,
    /// The id of the source cluster.
    pub cluster: String,
}

impl PartReader {
    /// Reads one line, including its newline.
    fn line(&mut self) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        let read = (&mut self.reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
        read.with_context(|| format!("cannot read {}", self.display_path))?;
        ensure!(line.ends_with(b"\n"), "{} is truncated", self.display_path);
        Ok(line)
    }

    /// Returns the next record, or `None` once the trailer has been read and verified.
    ///
    /// # Errors
    ///
    /// The file is unreadable or corrupt.
    pub fn next(&mut self) -> Result<Option<(Key, Record)>> {
        let line = self.line()?;
        if let Some(record) = serde_json::from_slice(&line).ok().and_then(record) {
            self.checksum = crc32c_append(self.checksum, &line);
            self.records += 1;
            return Ok(Some(record));
        }
        let crc32c = format!("{:08x}", self.checksum);
        let trailer: Option<Trailer> = serde_json::from_slice(&line).ok();
        let is_intact = trailer
            .is_some_and(|trailer| trailer.records == self.records && trailer.crc32c == crc32c);
        let is_at_eof = self.reader.fill_buf().is_ok_and(<[u8]>::is_empty);
        ensure!(
            is_intact && is_at_eof,
            "{} is corrupt: its contents fail verification",
            self.display_path
        );
        Ok(None)
    }
}

/// Decodes a record line. Returns `None` if its base64 is invalid.
fn record(RecordLine { key, time, node, value, until }: RecordLine) -> Option<(Key, Record)> {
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

    fn versioned(time: u64, value: Option<&str>) -> Record {
        let version = Version { timestamp: Timestamp(time), node: NodeId(3) };
        Record { version, value: value.map(Value::trusted) }
    }

    fn read_all(parts: &BackupDir) -> Result<Vec<(Key, Record)>> {
        let mut part = parts.read(&(0..=255))?;
        assert_eq!(part.cluster, "c1");
        let mut found = Vec::new();
        while let Some(record) = part.next()? {
            found.push(record);
        }
        Ok(found)
    }

    #[test]
    fn part_round_trips_and_rejects_any_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let parts = BackupDir::create(dir.path()).unwrap();
        let mut expiring = versioned(3, Some("v"));
        expiring.value = expiring.value.map(|value| value.until(Deadline::try_from(5).ok()));
        let records = [
            (Key::trusted(""), versioned(u64::MAX, Some(""))),
            (Key::trusted("ends"), expiring),
            (Key::trusted("two\nlines"), versioned(1, Some("\"\u{0}\u{1f980}"))),
            (Key::trusted(b"\xff"), versioned(2, None)),
            (Key::trusted("z"), versioned(0, None)),
        ];
        let (chunk, others) = records.split_at(2);
        let chunk = [chunk, &[], others].map(|chunk| Ok(chunk.to_vec()));
        parts.write("c1", &(0..=255), chunk.into_iter()).unwrap();
        assert_eq!(read_all(&parts).unwrap(), records);
        let path = parts.path(&(0..=255));
        let bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            for changed in [bytes[..at].to_vec(), {
                let mut bytes = bytes.clone();
                bytes[at] ^= 1;
                bytes
            }] {
                // Skip changes to the cluster id, which `read_all` checks with an assertion.
                let is_cluster_id = changed.len() == bytes.len()
                    && (0..bytes.len()).contains(&at)
                    && bytes[at..].starts_with(b"c1")
                        | bytes[at.saturating_sub(1)..].starts_with(b"c1");
                fs::write(&path, &changed).unwrap();
                if !is_cluster_id {
                    assert!(read_all(&parts).is_err(), "byte {at}");
                }
            }
        }
        fs::write(&path, [&bytes[..], b"\n"].concat()).unwrap();
        assert!(read_all(&parts).is_err(), "trailing data");
    }

    #[test]
    fn incomplete_or_locked_backup_reports_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let error_of = |parts: Result<BackupDir>| parts.unwrap_err().to_string();
        assert!(error_of(BackupDir::open(&dir.path().join("nowhere"))).contains("cannot read"));
        assert!(error_of(BackupDir::open(dir.path())).contains("contains no backup"));
        let parts = BackupDir::create(dir.path()).unwrap();
        assert!(error_of(BackupDir::create(dir.path())).contains("is locked by another backup"));
        let fails = parts.write("c1", &(0..=255), [Err(anyhow::anyhow!("injected"))].into_iter());
        assert_eq!(fails.unwrap_err().to_string(), "injected");
        assert!(error_of(BackupDir::open(dir.path())).contains("contains no backup"));
        parts.write("c1", &(0..=255), [].into_iter()).unwrap();
        assert!(error_of(BackupDir::open(dir.path())).contains("(1 of 64 files)"));
    }

    #[test]
    fn backup_is_private_and_replaces_a_leftover_symlink() {
        use std::os::unix::fs::{MetadataExt as _, symlink};
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("new/backup");
        let other = parent.path().join("other");
        let parts = BackupDir::create(&dir).unwrap();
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
        assert!(BackupDir::open(&pipe).unwrap_err().to_string().contains("is a file"));
        assert!(BackupDir::create(&pipe).unwrap_err().to_string().contains("cannot create"));
    }
}
