//! Journal errors.

use std::io;

use super::corruption::{Damage, name_of};

/// An error in opening, reading or writing a journal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O error.
    #[error("{place}: {why}")]
    Disk {
        /// The file or directory that failed.
        place: Place,
        /// The underlying error.
        why: io::Error,
    },
    /// The disk is full.
    #[error("disk full: no space for {place}; free some space and restart the node")]
    Full {
        /// The file or directory that needed space.
        place: Place,
    },
    /// A segment has a newer format version than this build supports.
    #[error(
        "{} has format version {version}, but this release supports only up to {}; nothing was changed; run a release \
         at least as new as the one that wrote it",
        name_of(*.segment), super::format::VERSION
    )]
    Newer {
        /// The segment number.
        segment: u32,
        /// Its format version.
        version: u32,
    },
    /// A segment belongs to another journal, or was renamed.
    #[error(
        "{} has the header of {} of journal {:016x}, and this is journal {ours:016x}; nothing was changed; {}",
        name_of(*.segment), name_of(.says.1), .says.0,
        if .says.0 == *.ours { "rename each file to match its header" } else { "remove it" }
    )]
    Foreign {
        /// The segment number in the file name.
        segment: u32,
        /// The directory id and the segment number in the header.
        says: (u64, u32),
        /// The directory id of this journal.
        ours: u64,
    },
    /// The mark belongs to another journal.
    #[error(
        "the file `mark` belongs to journal {says:016x}, but this is journal {ours:016x}; nothing was changed; if the \
         segments are the right ones, remove it"
    )]
    ForeignMark {
        /// The directory id in the mark.
        says: u64,
        /// The directory id of this journal.
        ours: u64,
    },
    /// A file is named like a segment, but with a number that no journal reaches.
    #[error("{} is not a journal segment; nothing was changed; remove it", name_of(*.segment))]
    NotOurs {
        /// The segment number in the file name.
        segment: u32,
    },
    /// There are segment files, but none has a valid header or batch.
    #[error(
        "{} is not a journal segment; nothing was changed; if this is the right directory, its data is lost, and the \
         node must join as a new member with an empty directory",
        name_of(*.segment)
    )]
    Unreadable {
        /// The lowest segment number.
        segment: u32,
    },
    /// Data that was once durable is corrupt or missing.
    #[error("acknowledged data is corrupt or missing in {}: {}", count_places(.0.len()), list(.0))]
    Damaged(Vec<Damage>),
    /// Segments changed during the scan.
    #[error("the journal changed while it was being read; another process is using it")]
    Changed,
    /// An earlier write or fsync failed, so the contents of the disk are unknown.
    #[error(
        "an earlier write or fsync failed, so the state of the journal is unknown; the process must exit"
    )]
    Failed,
}

/// The file or directory in which an I/O error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The journal's directory.
    Folder,
    /// The segment with this number.
    Segment(u32),
    /// The mark file.
    Mark,
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Folder => f.write_str("the journal directory"),
            Self::Segment(number) => f.write_str(&name_of(*number)),
            Self::Mark => f.write_str("the journal's mark file"),
        }
    }
}

/// Maximum number of corruptions listed in a message.
const MAX_LISTED: usize = 5;

fn count_places(count: usize) -> String {
    match count {
        1 => "1 place".into(),
        count => format!("{count} places"),
    }
}

fn list(damage: &[Damage]) -> String {
    let mut texts: Vec<String> = damage.iter().take(MAX_LISTED).map(Damage::to_string).collect();
    if damage.len() > MAX_LISTED {
        texts.push(format!("and {} more", damage.len() - MAX_LISTED));
    }
    texts.join("; ")
}

/// Conversion of I/O errors to journal errors.
pub(super) trait AtPlace<T> {
    /// Attributes an I/O error to `place`.
    fn at(self, place: Place) -> Result<T, Error>;
}

impl<T> AtPlace<T> for io::Result<T> {
    fn at(self, place: Place) -> Result<T, Error> {
        self.map_err(|why| match why.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full { place },
            _ => Error::Disk { place, why },
        })
    }
}
