//! `orrery check`: what a data folder holds, and whether it is whole. Writes nothing.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::{
    cli::client::say,
    journal::{
        corruption::Damage,
        directory::Folder,
        log::{Settings, is_there},
        scan::scan,
    },
    log::Escaped,
    node::durability::recovery::Recovered,
    server,
};

#[derive(Args)]
pub struct CheckArgs {
    /// The data folder of a node: what was given to `orrery serve --data`. The node must not run.
    dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl CheckArgs {
    /// Whether what it says is for a program.
    pub fn wants_json(&self) -> bool {
        self.json
    }
}

/// What a journal is found to be.
struct Checked {
    folder: PathBuf,
    recovered: Recovered,
    batches: usize,
    entries: u64,
    bytes: u64,
    /// Pages behind the end that somebody began to write.
    cut: u64,
    /// Segments whose first page is not as it should be. What they hold says itself where it belongs.
    headless: Vec<u32>,
    has_mark: bool,
    damage: Vec<Damage>,
}

/// Checks a folder. False: something is damaged.
pub fn run(args: &CheckArgs) -> Result<bool> {
    check_unused(&args.dir)?;
    let checked = newest(&args.dir);
    // Again: a node may have started meanwhile, and what it writes may be all that looks damaged.
    check_unused(&args.dir)?;
    let checked = checked?;
    match args.json {
        true => say(&checked.json())?,
        false => say(&checked.text())?,
    }
    Ok(checked.damage.is_empty())
}

fn check_unused(dir: &Path) -> Result<()> {
    ensure!(
        !server::is_in_use(dir),
        "a node runs with {}: what it writes just then would look damaged; end it first",
        dir.display()
    );
    Ok(())
}

/// What can be read of the member that a node was last.
///
/// # Errors
///
/// It was none, or its journal cannot be read.
pub fn last_member(dir: &Path) -> Result<Recovered> {
    Ok(newest(dir)?.recovered)
}

fn newest(dir: &Path) -> Result<Checked> {
    let shown = dir.display();
    ensure!(!dir.is_file(), "{shown} is a file: give the folder that `orrery serve` was given");
    let members = server::members_in(dir)?;
    // A process that ended before it was a member again left a folder without a journal: the one before it counts.
    let has_journal =
        |path: &Path| Folder::open_to_read(path).is_ok_and(|f| is_there(&f).unwrap_or(true));
    let newest = members.iter().rev().find(|(_, path)| has_journal(path));
    let (_, newest) = newest.or(members.last()).with_context(|| {
        format!("{shown} is no data folder of a node, or its node was never a member of a cluster")
    })?;
    check(newest)
}

fn check(path: &Path) -> Result<Checked> {
    let shown = || path.display().to_string();
    let folder = Folder::open_to_read(path).with_context(shown)?;
    let mut scan = scan(&folder).with_context(shown)?;
    scan.look_for_cuts(Settings::default().segment_bytes);
    ensure!(scan.folder.is_some(), "{} has no journal", shown());
    let (mut recovered, mut entries) = (Recovered::default(), 0);
    scan.entries(|entry| {
        entries += 1;
        recovered.take(entry);
    })
    .with_context(shown)?;
    let headless = scan.segments.values().filter(|segment| segment.version.is_none());
    Ok(Checked {
        folder: path.to_path_buf(),
        recovered,
        batches: scan.batches.len(),
        entries,
        bytes: scan.segments.values().map(|segment| segment.length).sum(),
        cut: scan.cut,
        headless: headless.map(|segment| segment.number).collect(),
        has_mark: scan.has_mark,
        damage: scan.damage,
    })
}

impl Checked {
    /// Whether some slots are on this member only.
    fn is_alone(&self) -> bool {
        let (member, ring) = (self.recovered.member(), self.recovered.ring());
        member.zip(ring).is_some_and(|(me, ring)| server::only_owner(ring, me) > 0)
    }

    fn numbers(&self) -> BTreeMap<&'static str, u64> {
        let (records, live) = self.recovered.counts();
        BTreeMap::from([
            ("batches", self.batches as u64),
            ("bytes", self.bytes),
            ("entries", self.entries),
            ("pages_cut", self.cut),
            ("records", records as u64),
            ("values", live as u64),
        ])
    }

    fn json(&self) -> Value {
        let ring = self.recovered.ring();
        let mut all = json!({
            "folder": self.folder.to_string_lossy(),
            "member": self.recovered.member().map(|member| member.to_string()),
            "cluster": ring.map(|ring| ring.cluster().to_string()),
            "epoch": ring.map(|ring| ring.epoch().0),
            "damage": self.damage.iter().map(Damage::to_string).collect::<Vec<_>>(),
            "segments_without_head": self.headless,
            "has_mark": self.has_mark,
            "is_whole": self.damage.is_empty(),
        });
        for (name, number) in self.numbers() {
            all[name] = number.into();
        }
        all
    }

    fn text(&self) -> String {
        let mut lines = vec![Escaped(self.folder.display()).to_string()];
        match (self.recovered.member(), self.recovered.ring()) {
            (Some(member), Some(ring)) => lines.push(format!(
                "  {member} of the cluster {}, {} ring {}",
                ring.cluster(),
                if ring.members().contains_key(&member) { "in" } else { "no member any more in" },
                ring.epoch().0
            )),
            (_, None) | (None, _) => lines.push("  it does not name its member".into()),
        }
        let numbers = self.numbers();
        lines.push(format!(
            "  {} records, {} of them with a value; {} entries in {} batches; {} bytes",
            numbers["records"], numbers["values"], self.entries, self.batches, self.bytes
        ));
        if self.cut > 0 {
            lines.push(format!(
                "  {} pages behind the end were being written when the node ended: nothing in them was acknowledged",
                self.cut
            ));
        }
        for segment in &self.headless {
            lines.push(format!(
                "  the first page of segment {segment} is damaged; nothing is lost by that"
            ));
        }
        if !self.has_mark {
            lines.push(
                "  the file `mark` is missing or damaged: nothing is lost by that alone".into(),
            );
        }
        lines.extend(self.damage.iter().map(|damage| format!("  damaged: {damage}")));
        lines.push(match (self.damage.is_empty(), self.is_alone()) {
            (true, _) if !self.has_mark => {
                "whole, as far as can be seen: nothing says whether something is missing at the end".into()
            }
            (true, _) => "whole: all that was acknowledged is there".into(),
            (false, _) if self.recovered.member().is_none() => {
                "damaged: its node can only come back as a new member, with an empty folder and --join"
                    .into()
            }
            (false, true) => "damaged: some of its slots are nowhere else, so its node needs a restored copy of the \
                              folder, or --accept-loss, to start"
                .into(),
            (false, false) => {
                "damaged: its node comes back as another member, with the records that can be read"
                    .into()
            }
        });
        lines.join("\n")
    }
}
