//! Conflicts: keys for which versions cannot tell whether the backup or the cluster is newer.
//!
//! A conditional write takes the version that it read, or one from the past if the key had no record. A record from another
//! history may therefore have a higher version although it is older.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;

use crate::{
    cli::{
        args::ConnectArgs,
        backup::{format::BackupDir, reader::ClusterReader},
        client::Progress,
    },
    core::types::Key,
};

/// The side that wins a conflict.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Side {
    Cluster,
    Backup,
}

/// Returns the keys whose last conditional write a merge would replace.
pub fn find(
    connect: &ConnectArgs,
    timeout: Duration,
    parts: &BackupDir,
    progress: &mut Progress,
) -> Result<BTreeSet<Key>> {
    let (mut reader, mut conflicts) = (ClusterReader::connect(connect, timeout)?, BTreeSet::new());
    if !reader.has_conditional_writes {
        return Ok(conflicts);
    }
    for slots in BackupDir::all() {
        progress.show(&format_args!("looking for conflicts from slot {}", slots.start()));
        let mut versions = BTreeMap::new();
        for chunk in reader.chunks(slots.clone()) {
            let all = chunk?.into_iter().map(|(key, record)| (key, record.version));
            versions.extend(all.filter(|(_, version)| version.step() > 0));
        }
        let mut part = parts.read(&slots)?;
        while !versions.is_empty()
            && let Some((key, record)) = part.next()?
        {
            if versions.remove(&key).is_some_and(|version| version < record.version) {
                conflicts.insert(key);
            }
        }
    }
    Ok(conflicts)
}
