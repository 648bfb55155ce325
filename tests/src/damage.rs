//! Journal corruption helpers: locate a member's segment files and corrupt them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use kv::journal::format::{BATCH_HEAD, PAGE, read_batch_head};

/// Lists the segment files of the newest member in a data directory, in order.
pub fn segments(data: &Path) -> Vec<PathBuf> {
    let members = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    let member = members.filter(|path| path.is_dir()).max().expect("a member directory");
    let files = fs::read_dir(member).unwrap().map(|entry| entry.unwrap().path());
    let is_segment =
        |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("segment-");
    let mut segments: Vec<PathBuf> = files.filter(is_segment).collect();
    segments.sort();
    segments
}

/// Returns the segment and offset of the middle of the longest batch known to be durable. Recovery cannot mistake
/// corruption there for a torn tail.
pub fn middle(data: &Path) -> (PathBuf, usize) {
    let mut found = Vec::new();
    for segment in segments(data) {
        let bytes = fs::read(&segment).unwrap();
        let heads = bytes.chunks(PAGE).filter_map(read_batch_head);
        found.extend(heads.map(|head| (head, segment.clone())));
    }
    let synced = found.iter().map(|(head, _)| head.synced).max().expect("a batch");
    // Skip the first batch: it identifies the member, and nothing can be salvaged without it.
    let durable = found.into_iter().filter(|(head, _)| (2..=synced).contains(&head.number));
    let (longest, segment) = durable.max_by_key(|(head, _)| head.length).expect("a durable batch");
    let entries = longest.page as usize * PAGE + BATCH_HEAD;
    (segment, entries + usize::try_from(longest.length).unwrap() / 2)
}

/// Returns the segment that holds the last batch.
pub fn last_written(data: &Path) -> PathBuf {
    let last = |segment: &PathBuf| {
        let bytes = fs::read(segment).unwrap();
        bytes.chunks(PAGE).filter_map(read_batch_head).map(|head| head.number).max()
    };
    segments(data).into_iter().max_by_key(last).expect("a segment")
}

/// Inverts ten bytes at the offset that [`middle`] returns.
pub fn damage(data: &Path) {
    let (segment, middle) = middle(data);
    let mut bytes = fs::read(&segment).unwrap();
    for byte in bytes[middle..middle + 10].iter_mut() {
        *byte ^= 0xff;
    }
    fs::write(&segment, bytes).unwrap();
}
