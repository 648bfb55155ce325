//! The differences between a replay of programs and the run that its scenario was saved from.
//!
//! A plan fixes requests and faults, but the order of threads also depends on every call that a program makes. So a replay can
//! pass while its bug remains, and must not do so silently.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read as _},
};

use sim_engine::{
    input::plan::{FileHashes, SavedRun},
    record::host_reads::{HostReads, hash_of_names},
    run::Verdict,
    util::{
        sort,
        text::{count, one_line},
    },
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::node::{adapter::Adapter, scenario::Plan};

/// The hash of a file covers its length, and this much of its start.
const MAX_HASHED_BYTES: u64 = 64 << 20;
/// The maximum number of files that a replay names.
const MAX_NAMED_FILES: usize = 10;
/// The maximum number of sentences on differences after a story.
const MAX_STORY_LINES: usize = 3;
/// The number of characters of a failure's first line that a scenario keeps.
const MAX_WHAT_CHARS: usize = 200;

/// Returns a plan without any record of an earlier run.
pub fn unrecorded(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    plan.extension.saved_run = None;
    plan.extension.host_files.clear();
    plan.cluster.host_reads = None;
    plan
}

/// Records a failed run in its plan.
pub fn record(plan: &mut Plan, verdict: &Verdict<Adapter>) {
    plan.extension.saved_run = verdict.violation.as_ref().map(|violation| SavedRun {
        log_hash: log_hash(verdict),
        property: violation.property.into(),
        what: violation.what.chars().take_while(|it| *it != '\n').take(MAX_WHAT_CHARS).collect(),
    });

    let mut files = FileHashes::new();
    let reads = plan.cluster.host_reads.clone().unwrap_or_default();
    for path in reads.paths() {
        if let (Some((directory, name)), Ok(hash)) = (path.rsplit_once('/'), hash_of(&path, &reads))
        {
            files.entry(format!("{directory}/")).or_default().insert(name.into(), hash);
        }
    }
    plan.extension.host_files = files;
}

/// Hashes the project's files that a run has read.
pub fn hash_of_project(reads: &HostReads) -> u64 {
    let describe = |path: String| format!("{path} {:?}", hash_of(&path, reads).ok());
    hash_of_names(reads.project_files().into_iter().map(describe))
}

fn log_hash(verdict: &Verdict<Adapter>) -> String {
    format!("{:016x}", verdict.hash)
}

/// Hashes the content of a file, or the names in a directory.
fn hash_of(shown: &str, reads: &HostReads) -> io::Result<String> {
    let path = &reads.real_path(shown);
    let metadata = fs::metadata(path)?;
    let hash = if let Some(listing) = reads.listing(shown) {
        listing
    } else if metadata.is_dir() {
        let names = fs::read_dir(path)?.flatten().map(|entry| entry.file_name());
        hash_of_names(names.map(OsString::into_encoded_bytes))
    } else if metadata.is_file() {
        let mut bytes = Vec::new();
        File::open(path)?.take(metadata.len().min(MAX_HASHED_BYTES)).read_to_end(&mut bytes)?;
        xxh3_64_with_seed(&bytes, metadata.len())
    } else {
        // Reading a FIFO or a device might never end.
        0
    };
    Ok(format!("{:08x}", hash as u32))
}

/// Returns whether a run of programs has passed, and is not known to be the saved one.
pub fn is_inconclusive(plan: &Plan, verdict: &Verdict<Adapter>) -> bool {
    let saved = plan.extension.saved_run.as_ref();
    plan.cluster.checks.run_settings().may_diverge
        && verdict.violation.is_none()
        && saved.is_none_or(|saved| saved.log_hash != log_hash(verdict))
}

/// Describes how a replay differs from the saved run, with a sentence for each difference. The same failure needs none.
pub(crate) fn differences(plan: &Plan, verdict: &Verdict<Adapter>) -> Vec<String> {
    let Some(saved) = &plan.extension.saved_run else {
        let remark = "The scenario does not record its run, so the order of threads may differ from the one that failed.";
        return Vec::from_iter(is_inconclusive(plan, verdict).then(|| remark.into()));
    };
    if verdict.violation.as_ref().is_some_and(|it| it.property == saved.property) {
        return Vec::new();
    }

    let failure = one_line(&format!("{}: {}", saved.property, saved.what.trim_end_matches('.')));
    if saved.log_hash == log_hash(verdict) {
        return vec![format!("The checks have changed: the same run was saved for {failure}.")];
    }

    let mut lines = vec![format!(
        "This run differs from the saved one, which had the log hash {} and failed {failure}.",
        one_line(&saved.log_hash)
    )];
    lines.extend(changed_files(plan));
    if plan.cluster.is_migrated {
        lines.push("The simulated Linux has changed since the scenario was saved.".into());
    }
    if lines.len() == 1 && changed_programs(plan).is_empty() {
        lines.push("No recorded file has changed; the scenario, the test's options, the processor or the simulator may have.".into());
    }
    lines
}

/// Shortens a list of differences for a story.
pub(crate) fn summarized(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MAX_STORY_LINES {
        lines.truncate(MAX_STORY_LINES - 1);
        lines.push("There are further differences, which `replay --json` lists.".into());
    }
    lines
}

/// Describes each role whose fingerprint is not the scenario's. One that was written by hand has none to compare.
pub(crate) fn changed_programs(plan: &Plan) -> Vec<String> {
    if plan.cluster.programs.is_empty() {
        return Vec::new();
    }

    let mut fingerprints = plan.cluster.checks.fingerprints();
    fingerprints.retain(|it| !plan.cluster.programs.contains(it));

    let images = plan.cluster.checks.images();
    let describe = |(role, _): &(String, String)| {
        let saved = plan.cluster.images.iter().find(|(other, _)| other == role);
        match saved.filter(|saved| !images.contains(saved)) {
            Some((_, digest)) => one_line(&format!(
                "The scenario was saved with another image of {role}, {digest}, so the run may differ."
            )),
            None if saved.is_some() => format!(
                "The settings of {role}, or the host's files that it mounts, differ from those that the scenario was saved with."
            ),
            None => format!(
                "The program of {role}, its command or its files differ from those that the scenario was saved with."
            ),
        }
    };
    fingerprints.iter().map(describe).collect()
}

/// The way in which a path of the host differs from the record. A change is a cause, and comes first. A read that is new may
/// also be an effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Content,
    Removal,
    /// The names in a directory have changed. That follows from almost any installation, and names no library.
    Listing,
    /// Cached bytecode has changed or is gone, which follows from a change to its source.
    Bytecode,
    NewRead,
}

/// Returns the paths that differ from the record of a scenario.
fn changes(plan: &Plan, reads: &HostReads) -> Vec<(Change, String)> {
    let mut saved = BTreeMap::new();
    for (directory, files) in &plan.extension.host_files {
        saved.extend(files.iter().map(|(name, hash)| (format!("{directory}{name}"), hash)));
    }

    let mut changes = Vec::new();
    for (path, before) in &saved {
        let change = match hash_of(path, reads) {
            Ok(hash) if hash == **before => continue,
            _ if path.ends_with(".pyc") => Change::Bytecode,
            Ok(_) if path.ends_with("/.") => Change::Listing,
            Ok(_) => Change::Content,
            Err(_) => Change::Removal,
        };
        changes.push((change, path.clone()));
    }

    // A scenario that was written without the list has no record of what its run has read.
    if !saved.is_empty() {
        let unknown = reads.paths().into_iter().filter(|path| !saved.contains_key(path));
        changes.extend(unknown.map(|path| (Change::NewRead, path)));
    }
    changes
}

/// Describes the paths that differ from the record. A story has room for only one, so the likeliest cause comes first.
fn changed_files(plan: &Plan) -> Vec<String> {
    let reads = plan.cluster.host_reads.clone().unwrap_or_default();
    let mut changes = changes(plan, &reads);

    // The library under test is more often in the project than among the system's files.
    sort::by_key(&mut changes, |(change, path)| (*change, !reads.is_in_project(path)));

    let describe = |(change, path): &(Change, String)| {
        let verb = match change {
            Change::Content | Change::Listing => "has changed",
            Change::Removal => "is gone or unreadable",
            Change::Bytecode => "has changed or is gone",
            Change::NewRead => "was not read by the saved run",
        };
        let path = reads.real_path(path);
        match path.strip_suffix("/.") {
            Some(directory) => one_line(&format!("The host's directory {directory}/ {verb}.")),
            None => one_line(&format!("The host's file {path} {verb}.")),
        }
    };
    let mut lines = Vec::from_iter(changes.iter().take(MAX_NAMED_FILES).map(describe));
    if let rest @ 1.. = changes.len() - lines.len() {
        lines.push(format!("The list omits {}.", count(rest, "further file")));
    }
    lines
}
