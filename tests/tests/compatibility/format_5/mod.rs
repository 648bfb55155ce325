//! Data directories and a backup that hold the results of conditional writes. `README.md` describes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
};

use kv::{
    core::{conditional::Register, env::Entry},
    journal::{directory::Directory, scan::scan},
};
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, PATIENT, local},
    process::Process,
    rings::wait_until_ready,
    session::Session,
};

use crate::{
    released_data::{backup_lines, lock_ports, succeeds, unpack},
    upgrade::journal_format,
};

const MEMBERS: [u16; 3] = [1, 2, 3];
/// Member n listens at these ports plus n.
const CLIENT_PORTS: u16 = 30_480;
const PEER_PORTS: u16 = 30_490;

/// A key, the commands that wrote it, its value and its PEXPIRETIME.
const WRITES: [(&str, &[&str], &str, i64); 7] = [
    ("plain", &["SET plain v"], "v", -1),
    ("created", &["INCR created", "INCRBY created 41"], "42", -1),
    ("stepped", &["SET stepped 10", "INCR stepped", "APPEND stepped 0"], "110", -1),
    ("many", &["INCR many"; 300], "300", -1),
    ("lock", &["SET lock v NX", "PEXPIREAT lock 4102444800123"], "v", 4_102_444_800_123),
    ("token", &["SET token v", "GETDEL token"], "nil", -2),
    ("overwritten", &["INCR overwritten", "SET overwritten 7"], "7", -1),
];

struct Sample(TempDir);

impl Sample {
    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn start(&self, extra_args: &[&str]) -> [Process; 3] {
        let peer = |member| local(PEER_PORTS + member).to_string();
        let initial = MEMBERS.map(peer).join(",");
        let mut nodes = MEMBERS.map(|member| {
            let client = local(CLIENT_PORTS + member).to_string();
            let name = format!("n{member}");
            let own = peer(member);
            let data = self.path(&name);
            let mut args = vec!["serve", "--client", &client, "--peer", &own, "--data", &data];
            args.extend(["--initial-cluster", &initial, "--gc-grace", "0", "--evict-after", "0"]);
            args.extend([&PATIENT, extra_args].concat());
            Process::start(&name, &args.into_iter().map(String::from).collect::<Vec<_>>())
        });
        assert_eq!(nodes.each_mut().map(wait_until_ready), ["n1", "n2", "n3"]);
        nodes
    }

    /// Takes a backup, and returns its record lines.
    fn back_up(&self, name: &str, node: &str) -> BTreeSet<String> {
        succeeds(&["backup", &self.path(name), "--connect", node]);
        self.records(name)
    }

    fn records(&self, backup: &str) -> BTreeSet<String> {
        let lines = backup_lines(&self.path(backup)).into_iter();
        lines.filter(|line| !line.contains("orrery_backup")).collect()
    }

    fn entries(&self, member: u16) -> Vec<Entry> {
        let data = self.path(&format!("n{member}"));
        succeeds(&["check", &data]);
        assert_eq!(journal_format(Path::new(&data)), 5);
        let journal = Directory::open_to_read(&Path::new(&data).join("member-0001")).unwrap();
        let mut entries = Vec::new();
        scan(&journal).unwrap().entries(|entry| entries.push(entry)).unwrap();
        entries
    }

    fn assert_has_steps_and_a_full_register(&self) {
        let entries: Vec<_> = MEMBERS.map(|member| self.entries(member)).into();
        let stepped = |entry: &Entry| match entry {
            // The step is in the top 12 bits of the node id.
            Entry::Record(key, record) if record.version.node.0 >> 20 > 0 => {
                Some((key.as_bytes().escape_ascii().to_string(), record.version.node.0 >> 20))
            }
            _ => None,
        };
        let steps: BTreeSet<_> = entries.iter().flatten().filter_map(stepped).collect();
        for (key, step) in
            [("created", 2), ("stepped", 2), ("many", 300), ("lock", 2), ("token", 1)]
        {
            assert!(steps.contains(&(key.into(), step)), "no record of {key} has step {step}");
        }
        let is_full = |entries: &&Vec<Entry>| {
            // The last entry of each slot counts.
            let registers: BTreeMap<_, _> =
                entries.iter().filter_map(Register::from_entry).collect();
            registers.values().flatten().filter_map(Register::contents).any(|it| !it.is_empty())
        };
        assert!(entries.iter().filter(is_full).count() >= 2, "a majority has a full register");
    }
}

fn session(member: u16) -> Session {
    Session::open(local(CLIENT_PORTS + member)).unwrap()
}

fn assert_served(session: &mut Session) {
    for (key, _, value, expiry) in WRITES {
        let replies = session.pipeline(&format!("GET {key}\nPEXPIRETIME {key}"));
        assert_eq!(replies, [value, &expiry.to_string()], "{key}");
    }
}

/// Asserts that conditional commands build on the stored versions.
fn assert_continued(session: &mut Session) {
    session.wait_for("INCR many", "301");
    session.expect(&[
        ("INCR stepped", "111"),
        ("SETNX lock w", "0"),
        ("SETNX token w", "1"),
        ("MGET many stepped lock token", "[301, 111, v, w]"),
    ]);
}

#[test]
fn stored_journals_are_intact_and_hold_steps_and_a_full_register() {
    Sample(unpack("format_5")).assert_has_steps_and_a_full_register();
}

#[test]
fn stored_data_directories_serve_every_key_and_continue_their_counters() {
    let _lock = lock_ports(PEER_PORTS);
    let sample = Sample(unpack("format_5"));
    let _nodes = sample.start(&[]);
    for member in MEMBERS {
        assert_served(&mut session(member));
    }
    let mut records = sample.back_up("new-backup", &local(CLIENT_PORTS + 1).to_string());
    records.retain(|line| !line.contains(r#""last""#));
    assert_eq!(records, sample.records("backup"));
    assert_continued(&mut session(2));
    session(3).wait_for("INCR last", "4");
}

#[test]
fn stored_backup_restores_every_key_with_its_step() {
    let sample = Sample(unpack("format_5"));
    let lines = backup_lines(&sample.path("backup"));
    assert_eq!(lines.iter().filter(|line| line.contains(r#"{"orrery_backup":4,"#)).count(), 64);
    assert_eq!(sample.records("backup").len(), WRITES.len());
    let cluster = Cluster::start(1, &[&PATIENT[..], &["--gc-grace", "0"]].concat());
    let node = cluster.address(0).to_string();
    succeeds(&["restore", &sample.path("backup"), "--connect", &node]);
    assert_served(&mut cluster.session(0));
    assert_eq!(sample.back_up("new-backup", &node), sample.records("backup"));
    assert_continued(&mut cluster.session(0));
}

#[test]
#[ignore = "writes a new sample"]
fn current_build_writes_a_sample() {
    const FIVE_YEARS_MS: u64 = 5 * 365 * 86_400_000;
    let _lock = lock_ports(PEER_PORTS);
    let sample = Sample(tempfile::tempdir().unwrap());
    let mut nodes = sample.start(&[&format!("--clock-offset-ms=-{FIVE_YEARS_MS}")]);
    let mut writer = session(1);
    for line in WRITES.iter().flat_map(|(_, commands, ..)| *commands) {
        drop(writer.ask(line));
    }
    assert_served(&mut writer);
    sample.back_up("backup", &local(CLIENT_PORTS + 1).to_string());
    assert_eq!(MEMBERS.map(|member| session(member).ask("INCR last")), ["1", "2", "3"]);
    nodes.iter_mut().for_each(Process::kill);
    let mut tar = Command::new("tar");
    tar.args(["--format=ustar", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]);
    tar.args(["--sort=name", "-czf", concat!(env!("CARGO_TARGET_TMPDIR"), "/data.tar.gz"), "-C"]);
    assert!(
        tar.arg(sample.0.path()).args(["backup", "n1", "n2", "n3"]).status().unwrap().success()
    );
    sample.assert_has_steps_and_a_full_register();
}
