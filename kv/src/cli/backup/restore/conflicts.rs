//! Conflicts: keys for which versions cannot tell whether the backup or the cluster is newer.
//!
//! A conditional write takes the version that it read, or one from the past if the key had no record. A record from another
//! history may therefore have a higher version although it is older.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;

use super::report::Outcome;
use crate::{
    cli::{
        args::ConnectArgs,
        backup::{format::BackupDir, reader::ClusterReader},
        client::Progress,
    },
    core::{time::Timestamp, types::Key},
};

/// The side that wins a conflict.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Side {
    Cluster,
    Backup,
}

/// Returns the keys whose last conditional write a merge would replace, each with the outcome if the cluster wins.
pub fn find(
    connect: &ConnectArgs,
    timeout: Duration,
    parts: &BackupDir,
    now: Timestamp,
    progress: &mut Progress,
) -> Result<BTreeMap<Key, Outcome>> {
    let mut reader = ClusterReader::connect(connect, timeout)?;
    let mut conflicts = BTreeMap::new();
    for slots in BackupDir::all() {
        progress.show(&format_args!("looking for conflicts from slot {}", slots.start()));
        let mut versions = BTreeMap::new();
        for chunk in reader.chunks(slots.clone()) {
            let conditional = chunk?.into_iter().filter(|(_, record)| record.version.step() > 0);
            versions.extend(
                conditional.map(|(key, record)| (key, (record.version, record.is_gone(now)))),
            );
        }
        let mut part = parts.read(&slots)?;
        while !versions.is_empty()
            && let Some((key, record)) = part.next()?
        {
            if let Some((version, is_gone)) = versions.remove(&key)
                && version < record.version
                && !(is_gone && record.is_gone(now))
            {
                let outcome = match (is_gone, record.is_gone(now)) {
                    (true, _) => Outcome::SupersededByDelete,
                    (false, true) => Outcome::Recreated,
                    (false, false) => Outcome::SupersededByValue,
                };
                conflicts.insert(key, outcome);
            }
        }
    }
    Ok(conflicts)
}
