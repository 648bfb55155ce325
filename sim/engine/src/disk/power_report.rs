//! A power failure of a tree of files, with the lines that say what it kept, lost and tore.

use super::{damage::Extent, names::FileId, tree::Tree};
use crate::util::{random::Random, sort};

/// The maximum number of ranges or directory operations that one line lists.
const MAX_ITEMS: usize = 4;

/// The verb of the lines on changes that survive.
const KEEPS: &str = "keeps";

/// A file with unsynced changes, before the failure.
struct UnsyncedFile {
    id: FileId,
    /// The name by which the disk reports it.
    reported_name: String,
    length: usize,
}

/// Cuts the power, and describes the fate of everything that was not durable. Open files stay valid.
pub(super) fn power_off(tree: &mut Tree, random: &mut Random) -> Vec<String> {
    let disk = &mut tree.disk;
    disk.free_unreferenced();
    let operations = disk.names.describe_unsynced();
    let mut files = Vec::new();
    for (id, inode) in disk.files.iter().filter(|(_, inode)| !inode.content.is_synced()) {
        let length = inode.content.file_length();
        files.push(UnsyncedFile { id: *id, reported_name: disk.names.name(*id), length });
    }

    let loss = disk.lose_unsynced(random);
    disk.free_unreferenced();

    let mut lines = Vec::new();
    let (kept, lost) = operations.split_at(operations.len() - loss.names);
    for (fate, operations) in [(KEEPS, kept), ("loses", lost)] {
        if !operations.is_empty() {
            lines.push(format!("{fate} {}", listed(operations)));
        }
    }

    for file in files {
        let Some(inode) = disk.files.get(&file.id) else { continue };
        let name = disk.names.name(file.id);
        let length = inode.content.file_length();

        let mut fates = Vec::new();
        if length != file.length {
            fates.push(format!("leaves a length of {length} instead of {}", file.length));
        }
        for (fate, extents) in [("loses", &loss.lost), ("tears", &loss.torn)] {
            let is_visible =
                |extent: &&Extent| extent.file == file.reported_name && extent.at < length as u64;
            let range = |extent: &Extent| format!("{}..{}", extent.at, extent.at + extent.length);
            let ranges: Vec<String> = extents.iter().filter(is_visible).map(range).collect();
            if !ranges.is_empty() {
                fates.push(format!("{fate} writes to {}", listed(&ranges)));
            }
        }

        lines.push(if fates.is_empty() {
            format!("{KEEPS} the unsynced writes to {name}")
        } else {
            format!("{} in {name}", fates.join(", and "))
        });
    }
    lines
}

/// Joins the lines of a power failure, with the losses first.
pub(crate) fn summary(mut lines: Vec<String>) -> String {
    sort::by_key(&mut lines, |line| line.starts_with(KEEPS));
    if lines.is_empty() { "has no unsynced writes".into() } else { lines.join("; ") }
}

fn listed(items: &[String]) -> String {
    let (shown, omitted) = items.split_at(items.len().min(MAX_ITEMS));
    match omitted.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
