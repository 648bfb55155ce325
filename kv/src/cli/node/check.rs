//! `orrery check`: read-only verification of a data directory.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::{
    cli::client::print_line,
    journal::{
        corruption::Damage,
        directory::Directory,
        log::{Settings, exists},
        scan::scan,
    },
    log::Escaped,
    node::durability::recovery::Recovered,
    server,
};

#[derive(Args)]
pub struct CheckArgs {
    /// Data directory of a stopped node, as given to `orrery serve --data`.
    dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl CheckArgs {
    /// Returns whether `--json` was given.
    pub fn wants_json(&self) -> bool {
        self.json
    }
}

/// The result of scanning a journal.
struct JournalReport {
    dir: PathBuf,
    recovered: Recovered,
    batches: usize,
    entries: u64,
    bytes: u64,
    /// Pages after the end of the journal that hold a torn write.
    torn_pages: u64,
    /// Segments with a corrupt header page. No data is lost, because each batch records its own position.
    corrupt_headers: Vec<u32>,
    has_mark: bool,
    damage: Vec<Damage>,
}

/// Verifies a data directory. Returns false if its journal is corrupt.
pub fn run(args: &CheckArgs) -> Result<bool> {
    check_unused(&args.dir)?;
    let report = newest(&args.dir);
    // Check again: a node may have started during the scan, and its writes would look like corruption.
    check_unused(&args.dir)?;
    let report = report?;
    if args.json {
        print_line(&report.json())?;
    } else {
        print_line(&report.text())?;
    }
    Ok(report.damage.is_empty())
}

fn check_unused(dir: &Path) -> Result<()> {
    ensure!(
        !server::is_in_use(dir),
        "{} is in use by a running node, whose writes would look like corruption; stop it first",
        dir.display()
    );
    Ok(())
}

/// Recovers the readable state of the node's latest membership.
///
/// # Errors
///
/// The node was never a member, or its journal cannot be read.
pub fn last_member(dir: &Path) -> Result<Recovered> {
    Ok(newest(dir)?.recovered)
}

fn newest(dir: &Path) -> Result<JournalReport> {
    let dir_name = dir.display();
    ensure!(!dir.is_file(), "{dir_name} is a file; expected the directory given to `serve --data`");
    let members = server::member_dirs(dir)?;
    // A process that exited while rejoining leaves a directory without a journal; the previous one is then the latest.
    let has_journal =
        |path: &Path| Directory::open_to_read(path).is_ok_and(|f| exists(&f).unwrap_or(true));
    let newest = members.iter().rev().find(|(_, path)| has_journal(path));
    let (_, newest) = newest.or(members.last()).with_context(|| {
        format!("{dir_name} is not a data directory, or its node never joined a cluster")
    })?;
    check(newest)
}

fn check(path: &Path) -> Result<JournalReport> {
    let dir_name = || path.display().to_string();
    let dir = Directory::open_to_read(path).with_context(dir_name)?;
    let mut scan = scan(&dir).with_context(dir_name)?;
    scan.detect_truncation(Settings::default().segment_bytes);
    ensure!(scan.folder.is_some(), "{} has no journal", dir_name());
    let mut recovered = Recovered::default();
    let mut entries = 0;
    scan.entries(|entry| {
        entries += 1;
        recovered.take(entry);
    })
    .with_context(dir_name)?;
    let corrupt_headers = scan.segments.values().filter(|segment| segment.version.is_none());
    Ok(JournalReport {
        dir: path.to_path_buf(),
        recovered,
        batches: scan.batches.len(),
        entries,
        bytes: scan.segments.values().map(|segment| segment.length).sum(),
        torn_pages: scan.cut,
        corrupt_headers: corrupt_headers.map(|segment| segment.number).collect(),
        has_mark: scan.has_mark,
        damage: scan.damage,
    })
}

impl JournalReport {
    /// Returns whether this member is the only replica of some slots.
    fn is_sole_replica(&self) -> bool {
        let member = self.recovered.member();
        let ring = self.recovered.ring();
        member.zip(ring).is_some_and(|(me, ring)| server::sole_replica_slots(ring, me) > 0)
    }

    fn counts(&self) -> BTreeMap<&'static str, u64> {
        let (records, live) = self.recovered.counts();
        BTreeMap::from([
            ("batches", self.batches as u64),
            ("bytes", self.bytes),
            ("entries", self.entries),
            ("pages_cut", self.torn_pages),
            ("records", records as u64),
            ("values", live as u64),
        ])
    }

    fn json(&self) -> Value {
        let ring = self.recovered.ring();
        let mut object = json!({
            "folder": self.dir.to_string_lossy(),
            "member": self.recovered.member().map(|member| member.to_string()),
            "cluster": ring.map(|ring| ring.cluster().to_string()),
            "epoch": ring.map(|ring| ring.epoch().0),
            "damage": self.damage.iter().map(Damage::to_string).collect::<Vec<_>>(),
            "segments_without_head": self.corrupt_headers,
            "has_mark": self.has_mark,
            "is_whole": self.damage.is_empty(),
        });
        for (name, number) in self.counts() {
            object[name] = number.into();
        }
        object
    }

    fn text(&self) -> String {
        let mut lines = vec![Escaped(self.dir.display()).to_string()];
        match (self.recovered.member(), self.recovered.ring()) {
            (Some(member), Some(ring)) => lines.push(format!(
                "  {member} of cluster {}, {} at epoch {}",
                ring.cluster(),
                if ring.members().contains_key(&member) { "a member" } else { "removed" },
                ring.epoch().0
            )),
            (_, None) | (None, _) => lines.push("  member id unknown".into()),
        }
        let counts = self.counts();
        lines.push(format!(
            "  {} records ({} values); {} entries in {} batches; {} bytes",
            counts["records"], counts["values"], self.entries, self.batches, self.bytes
        ));
        if self.torn_pages > 0 {
            lines.push(format!(
                "  {} pages of torn writes after the end of the journal; none of them was acknowledged",
                self.torn_pages
            ));
        }
        for segment in &self.corrupt_headers {
            lines.push(format!(
                "  the header page of segment {segment} is corrupt; this alone loses no data"
            ));
        }
        if !self.has_mark {
            lines.push("  the file `mark` is missing or corrupt; this alone loses no data".into());
        }
        lines.extend(self.damage.iter().map(|damage| format!("  corrupt: {damage}")));
        lines.push(match (self.damage.is_empty(), self.is_sole_replica()) {
            (true, _) if !self.has_mark => {
                "no corruption found, but a lost tail cannot be detected without `mark`".into()
            }
            (true, _) => "intact: all acknowledged writes are present".into(),
            (false, _) if self.recovered.member().is_none() => {
                "corrupt: the node can only rejoin as a new member, with an empty directory and --join"
                    .into()
            }
            (false, true) => "corrupt: some slots have no other replica; restore a copy of the directory, \
                              or start the node with --accept-loss"
                .into(),
            (false, false) => {
                "corrupt: the node will rejoin as a new member, with its readable records"
                    .into()
            }
        });
        lines.join("\n")
    }
}
