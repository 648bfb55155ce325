//! `orrery backup`: a copy of a running cluster's records in a directory.
//!
//! Each range of slots is read from all reachable members, and the newest record of each key is kept. The backup thus
//! has every quorum write acknowledged before its range was read, as long as a majority of each slot's replicas is
//! reachable.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use indicatif::HumanDuration;
use serde_json::json;

use super::{format::BackupDir, reader::ClusterReader};
use crate::{
    cli::{
        args::NodeArgs,
        client::{Progress, print_diagnostic, print_line},
        units::duration_in,
    },
    log::Escaped,
};

#[derive(Args)]
pub struct BackupArgs {
    /// Backup directory, created if missing. Only the current user can read the files.
    dir: PathBuf,
    /// Continue an unfinished backup in the directory. Its finished files are kept, and lack later writes.
    #[arg(long)]
    resume: bool,
    /// Fail if the ring keeps changing, or too many members are unreachable, for this long.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration_in("0s", "50000d", None))]
    timeout: Duration,
    #[command(flatten)]
    node: NodeArgs,
}

impl BackupArgs {
    /// Returns whether `--json` was given.
    pub fn wants_json(&self) -> bool {
        self.node.json
    }
}

/// Takes a backup.
pub fn run(args: &BackupArgs) -> Result<bool> {
    let mut reader = ClusterReader::connect(&args.node.connect, args.timeout)?;
    let cluster = reader.cluster.clone();
    let parts = BackupDir::create(&args.dir)?;
    let dir_name = Escaped(args.dir.display());
    let total_parts = BackupDir::all().count();
    let (existing_parts, mut records, mut values) = verify_existing(args, &cluster, &parts)?;
    ensure!(
        existing_parts < total_parts,
        "{dir_name} already holds a complete backup; choose another directory"
    );
    ensure!(
        existing_parts == 0 || args.resume,
        "{dir_name} holds an unfinished backup ({existing_parts} of {total_parts} files), which lacks later writes; nothing \
         was changed. Choose another directory, delete that one, or add --resume to keep its files"
    );
    if let Some(age) = parts.age() {
        print_diagnostic(&format_args!(
            "warning: the existing files are up to {} old, and lack later writes; for a current backup, choose another directory",
            HumanDuration(age)
        ));
    }
    let mut progress = Progress::default();
    for (index, slots) in BackupDir::all().enumerate() {
        if parts.has(&slots) {
            continue;
        }
        let chunks = reader.chunks(slots.clone()).map(|chunk| {
            let chunk = chunk.context("completed files are kept; --resume continues after them")?;
            records += chunk.len();
            values += chunk.iter().filter(|(_, record)| record.value.is_some()).count();
            Ok(chunk)
        });
        parts.write(&cluster, &slots, chunks)?;
        progress.show(&format_args!("file {} of {total_parts}, {records} records", index + 1));
    }
    progress.end();
    let unreachable = &reader.unreachable;
    if args.node.json {
        print_line(&json!({
            "folder": args.dir.to_string_lossy(), "cluster": cluster, "parts": total_parts - existing_parts, "parts_before": existing_parts,
            "records": records, "values": values, "silent": unreachable,
        }))?;
        return Ok(true);
    }
    let mut text = format!("{dir_name}: {records} records ({values} values)");
    if existing_parts > 0 {
        text += &format!("; resumed with {existing_parts} of {total_parts} files complete");
    }
    if !unreachable.is_empty() {
        let unreachable: Vec<&str> = unreachable.iter().map(String::as_str).collect();
        text += &format!("; {} unreachable, but a quorum was read", unreachable.join(", "));
    }
    print_line(&text)?;
    Ok(true)
}

/// Verifies the files of an interrupted backup. Returns the numbers of files, records and values.
fn verify_existing(
    args: &BackupArgs,
    cluster: &str,
    parts: &BackupDir,
) -> Result<(usize, usize, usize)> {
    let mut count = 0;
    let mut records = 0;
    let mut values = 0;
    for slots in BackupDir::all().filter(|slots| parts.has(slots)) {
        let advice = "delete the corrupt file, and run the backup again with --resume";
        let mut part = parts.read(&slots).context(advice)?;
        ensure!(
            part.cluster == cluster,
            "{} holds a backup of cluster {}, but this is cluster {}; choose another directory",
            args.dir.display(),
            part.cluster,
            cluster
        );
        while let Some((_, record)) = part.next().context(advice)? {
            records += 1;
            values += usize::from(record.value.is_some());
        }
        count += 1;
    }
    Ok((count, records, values))
}
