//! Errors of writing and merging shards.

use std::{io, path::PathBuf};

use super::part::Shard;

/// The reason why a shard cannot be written, or why a set of files is not one sweep.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// The list of files is empty.
    #[error("no shard files were given")]
    NoFiles,
    /// A file cannot be read.
    #[error("cannot read {path}: {cause}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write {path}: {cause}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A file is empty or ends early.
    #[error("{path} is truncated; copy it again, or rerun its shard")]
    Truncated {
        /// The file.
        path: PathBuf,
    },
    /// A file is not a shard file, or has changed since it was written.
    #[error("{path} is not a valid shard file: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A file has a format version that this build cannot read.
    #[error(
        "{path} has unsupported format version {version}; merge it with the build that wrote it"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// Its format version.
        version: u64,
    },
    /// Two files come from different builds or sweeps.
    #[error("{path} and {other} are not shards of the same sweep: {difference}")]
    Mismatch {
        /// The file.
        path: PathBuf,
        /// The file that it was compared with.
        other: PathBuf,
        /// The first difference.
        difference: String,
    },
    /// Two files hold the same shard.
    #[error("shard {shard} is repeated, in {other} and {path}; give each shard once")]
    Repeated {
        /// The second file.
        path: PathBuf,
        /// The first file.
        other: PathBuf,
        /// The shard.
        shard: Shard,
    },
    /// A shard did not run exactly its seeds.
    #[error("{path} is incomplete: it ran {ran} seeds instead of {expected}; rerun its shard")]
    Incomplete {
        /// The file.
        path: PathBuf,
        /// The number of seeds that it ran.
        ran: u64,
        /// The number of seeds in its part of the sweep.
        expected: u64,
    },
    /// A shard was interrupted or killed, or is still running.
    #[error(
        "{path} is unfinished: shard {shard} was interrupted after {ran} of {expected} seeds, or is still running; \
         run its command again with --resume"
    )]
    #[non_exhaustive]
    Unfinished {
        /// The file.
        path: PathBuf,
        /// The shard.
        shard: Shard,
        /// The number of seeds that it has run.
        ran: u64,
        /// The number of seeds in its part of the sweep.
        expected: u64,
    },
    /// The file that a shard should continue comes from another shard, sweep or build.
    #[error(
        "cannot resume {path}: {difference}. The file is unchanged; use the test and the build that wrote it, or delete it \
         to start again"
    )]
    #[non_exhaustive]
    NotResumable {
        /// The file.
        path: PathBuf,
        /// The first difference.
        difference: String,
    },
    /// Some shards have no file.
    #[error("{path} is one of {count} shards; missing: {}", list(.missing, *.count))]
    Missing {
        /// A file of the sweep.
        path: PathBuf,
        /// The indices of the missing shards, from 1.
        missing: Vec<u32>,
        /// The number of shards.
        count: u32,
    },
}

/// The number of missing shards that a message names.
const MAX_LISTED: usize = 20;

fn list(missing: &[u32], count: u32) -> String {
    let names: Vec<String> =
        missing.iter().take(MAX_LISTED).map(|index| format!("{index}/{count}")).collect();
    match missing.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
