//! Bit rot: corrupts a durable byte of a stopped node's journal. Also checks whether a journal has any records to lose.
//!
//! A data directory has a `member-*` directory for each journal. A journal consists of `segment-*` files. These hold
//! batches of entries, and each batch starts with a head at a page boundary.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use kv::{
    core::env::Entry,
    journal::format::{BATCH_HEAD, BatchHead, PAGE, read_batch_head, read_entries},
};
use madsim::rand::{Rng as _, thread_rng};

/// Lists the directory entries whose names start with a prefix, in sorted order.
fn entries_with_prefix(dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Returns the batches of a segment, each with its encoded entries.
fn batches(segment: &[u8]) -> impl Iterator<Item = (BatchHead, &[u8])> {
    segment.chunks(PAGE).enumerate().filter_map(|(page_number, page)| {
        let head = read_batch_head(page)?;
        let after_head = &segment[page_number * PAGE + BATCH_HEAD..];
        let length = after_head.len().min(head.length as usize);
        Some((head, &after_head[..length]))
    })
}

/// Returns whether the newest member in a data directory has any record in its journal.
///
/// # Errors
///
/// The files cannot be read.
pub fn has_records(data: &Path) -> io::Result<bool> {
    let Some(member) = entries_with_prefix(data, "member-")?.pop() else { return Ok(false) };
    for segment in entries_with_prefix(&member, "segment-")? {
        let segment = fs::read(segment)?;
        let is_record = |entry| matches!(entry, Ok(Entry::Record(..)));
        if batches(&segment).any(|(head, entries)| read_entries(&head, entries).any(is_record)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A batch, and where it is stored.
struct StoredBatch {
    head: BatchHead,
    has_only_records: bool,
    segment: PathBuf,
}

/// Lists the batches in a member's journal.
fn stored_batches(member: &Path) -> io::Result<Vec<StoredBatch>> {
    let mut found = Vec::new();
    for segment in entries_with_prefix(member, "segment-")? {
        let bytes = fs::read(&segment)?;
        for (head, entries) in batches(&bytes) {
            let mut entries = read_entries(&head, entries);
            let has_only_records = entries.all(|entry| matches!(entry, Ok(Entry::Record(..))));
            found.push(StoredBatch { head, has_only_records, segment: segment.clone() });
        }
    }
    Ok(found)
}

/// Flips a byte in an fsynced batch that has only records. Returns false if there is no such batch. Other entries are
/// spared, because a process with corrupt metadata, such as its identity, cannot continue without an operator.
///
/// # Errors
///
/// The files cannot be read or written.
pub fn corrupt(data: &Path) -> io::Result<bool> {
    let Some(member) = entries_with_prefix(data, "member-")?.pop() else { return Ok(false) };

    // Each head names the last batch that was durable when it was written.
    let mut candidates = stored_batches(&member)?;
    let last_synced = candidates.iter().map(|batch| batch.head.synced).max().unwrap_or(0);
    candidates.retain(|batch| {
        batch.has_only_records && batch.head.number <= last_synced && batch.head.length > 0
    });
    if candidates.is_empty() {
        return Ok(false);
    }

    let chosen = thread_rng().gen_range(0..candidates.len());
    let StoredBatch { head, segment, .. } = candidates.swap_remove(chosen);
    let mut bytes = fs::read(&segment)?;
    let entries_start = head.page as usize * PAGE + BATCH_HEAD;
    let offset = entries_start + thread_rng().gen_range(0..head.length as usize);

    let Some(byte) = bytes.get_mut(offset) else { return Ok(false) };
    *byte ^= 0xff;
    fs::write(segment, bytes)?;
    Ok(true)
}
