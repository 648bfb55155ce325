//! Data directories and a backup written by the previous release. `4475b2b/README.md` describes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    mem::discriminant,
    path::Path,
    process::Command,
};

use kv::{
    core::env::Entry,
    journal::{directory::Directory, scan::scan},
};
use redis::{Commands as _, Connection, RedisResult};
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, connect, local},
    process::{Process, eventually, orrery, refused},
    rings::wait_until_ready,
    session::Session,
};

use crate::{
    golden::unhex,
    journal::entries,
    upgrade::{assert_disabled, assert_enabled, journal_format, upgrade},
};

const MEMBERS: [u16; 4] = [1, 2, 3, 4];
/// Member n listens at these ports plus n.
const CLIENT_PORTS: u16 = 30_460;
const PEER_PORTS: u16 = 30_470;
const LIMITS: [&str; 4] = ["--max-key", "512", "--max-value", "65536"];

/// The value and the PEXPIRETIME of each key.
type Contents = BTreeMap<Vec<u8>, (Option<Vec<u8>>, i64)>;

/// Returns a private copy of the stored sample in this directory.
pub fn unpack(sample: &str) -> TempDir {
    let archive =
        format!("{}/tests/compatibility/{sample}/data.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let copy = tempfile::tempdir().unwrap();
    let tar = Command::new("tar").args(["-xzmf", &archive, "-C"]).arg(copy.path()).status();
    assert!(tar.expect("tar runs").success());
    copy
}

/// Locks the ports of a sample. They are fixed, so concurrent test runs on one machine take turns.
pub fn lock_ports(first: u16) -> File {
    let lock = std::env::temp_dir().join(format!("orrery-test-port-{first}.lock"));
    let lock = File::open(&lock).or_else(|_| File::create(&lock)).unwrap();
    lock.lock().unwrap();
    lock
}

/// A private copy of the released data.
struct Released(TempDir);

impl Released {
    fn unpack() -> Self {
        Self(unpack("4475b2b"))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn expected(&self) -> Contents {
        let rows: Vec<Value> =
            serde_json::from_slice(&fs::read(self.path("expected.json")).unwrap()).unwrap();
        let bytes = |field: &Value| field.as_str().map(unhex);
        let row = |row: &Value| {
            (
                bytes(&row["key"]).unwrap(),
                (bytes(&row["value"]), row["pexpiretime"].as_i64().unwrap()),
            )
        };
        rows.iter().map(row).collect()
    }

    /// Starts a member with the command line that it had in the release.
    fn start(&self, member: u16) -> Process {
        self.start_with_gc_grace(member, "0")
    }

    fn start_with_gc_grace(&self, member: u16, gc_grace: &str) -> Process {
        let peer = |member| local(PEER_PORTS + member).to_string();
        let (client, name) = (local(CLIENT_PORTS + member).to_string(), format!("n{member}"));
        let (own, first, data) = (peer(member), [1, 2, 3].map(peer), self.path(&name));
        let initial = first.join(",");
        let mut args = vec!["serve", "--client", &client, "--peer", &own, "--data", &data];
        args.extend(["--gc-grace", gc_grace, "--evict-after", "0"]);
        match member {
            4 => args.extend(["--join", &first[0]]),
            _ => args.extend([&["--initial-cluster", &initial][..], &LIMITS].concat()),
        }
        Process::start(&name, &args.into_iter().map(String::from).collect::<Vec<_>>())
    }

    /// Compares every key at a read level, and the keys that SCAN returns.
    fn assert_served(&self, connect: impl Fn() -> Connection, level: &str) {
        let expected = self.expected();
        let read = || read_all(&mut connect(), expected.keys(), level);
        let (found, scanned) = eventually("replies for all keys", || read().ok());
        for (key, expected) in &expected {
            assert_eq!(found[key], *expected, "key {} at {level}", key.escape_ascii());
        }
        let live = expected.iter().filter(|(_, (value, _))| value.is_some());
        assert_eq!(scanned, live.map(|(key, _)| key.clone()).collect());
    }
}

fn read_all<'a>(
    connection: &mut Connection,
    keys: impl Iterator<Item = &'a Vec<u8>>,
    level: &str,
) -> RedisResult<(Contents, BTreeSet<Vec<u8>>)> {
    redis::cmd("CONSISTENCY").arg("READ").arg(level).exec(connection)?;
    let mut contents = Contents::new();
    for key in keys {
        let expiry = redis::cmd("PEXPIRETIME").arg(key).query(connection)?;
        contents.insert(key.clone(), (connection.get(key)?, expiry));
    }
    Ok((contents, connection.scan()?.collect::<RedisResult<_>>()?))
}

pub fn succeeds(args: &[&str]) {
    let (code, out, log) = orrery(args);
    assert_eq!(code, Some(0), "{args:?}: {out}{log}");
}

/// The header and record lines of each part of a backup. Their order, and with it the checksum, differs between backups.
pub fn backup_lines(backup: &str) -> BTreeSet<String> {
    let files = fs::read_dir(backup).unwrap().map(|file| file.unwrap().path());
    let parts = files.filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    let lines = parts.flat_map(|path| {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.file_name().unwrap().display();
        text.lines().rev().skip(1).map(|line| format!("{name}: {line}")).collect::<Vec<_>>()
    });
    lines.collect()
}

#[test]
fn released_journals_are_intact_and_hold_every_kind_of_entry() {
    let released = Released::unpack();
    let mut found: Vec<Entry> = Vec::new();
    for member in MEMBERS {
        let data = released.path(&format!("n{member}"));
        succeeds(&["check", &data]);
        let journal = Directory::open_to_read(&Path::new(&data).join("member-0001")).unwrap();
        scan(&journal).unwrap().entries(|entry| found.push(entry)).unwrap();
    }
    let kinds = found.iter().map(discriminant).collect::<Vec<_>>();
    // Format 4 ends with `HintsOver`.
    let samples = entries();
    let last = samples.iter().rposition(|(_, entry)| matches!(entry, Entry::HintsOver(..)));
    for (name, entry) in &samples[..=last.unwrap()] {
        assert!(kinds.contains(&discriminant(entry)), "no journal has an entry like {name}");
    }
    let hints = found.iter().filter_map(|entry| match entry {
        Entry::Hint(_, _, hint) => Some(hint.is_kept()),
        _ => None,
    });
    assert_eq!(hints.collect::<BTreeSet<_>>().len(), 2, "both kinds of hints");
}

#[test]
fn released_data_directories_serve_every_key_and_give_the_same_backup() {
    let _lock = lock_ports(PEER_PORTS);
    let released = Released::unpack();
    let mut nodes = MEMBERS.map(|member| released.start(member));
    assert_eq!(nodes.each_mut().map(wait_until_ready), ["n1", "n2", "n3", "n4"]);
    // n3 lacks the last writes.
    released.assert_served(|| connect(local(CLIENT_PORTS + 3)), "quorum");
    released.assert_served(|| connect(local(CLIENT_PORTS + 4)), "all");
    let backup = released.path("new-backup");
    succeeds(&["backup", &backup, "--connect", &local(CLIENT_PORTS + 1).to_string()]);
    let (old, new) = (backup_lines(&released.path("backup")), backup_lines(&backup));
    assert!(old.len() > 64, "64 headers and the records");
    assert_eq!(old.symmetric_difference(&new).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn upgrade_is_refused_while_gc_grace_rules_out_conditional_writes() {
    let _lock = lock_ports(PEER_PORTS);
    let released = Released::unpack();
    let mut nodes = MEMBERS.map(|member| released.start_with_gc_grace(member, "30s"));
    nodes.iter_mut().for_each(|node| drop(wait_until_ready(node)));
    nodes[0].logs("conditional writes are unavailable");
    let address = local(CLIENT_PORTS + 1).to_string();
    let names_the_cause = || refused(&["upgrade", "--connect", &address]).contains("--gc-grace");
    eventually("a refusal that names the setting", || names_the_cause().then_some(()));
    assert_eq!(journal_format(Path::new(&released.path("n1"))), 4);
}

#[test]
fn released_cluster_gets_conditional_writes_and_new_formats_only_by_upgrade() {
    let _lock = lock_ports(PEER_PORTS);
    let released = Released::unpack();
    let mut nodes = MEMBERS.map(|member| released.start(member));
    nodes.iter_mut().for_each(|node| drop(wait_until_ready(node)));
    let address = local(CLIENT_PORTS + 1);
    let formats = || MEMBERS.map(|n| journal_format(Path::new(&released.path(&format!("n{n}")))));
    let mut session = Session::open(address).unwrap();
    assert_disabled(&mut session);
    assert_eq!(formats(), [4; 4]);
    upgrade(address);
    for member in MEMBERS {
        let mut session = Session::open(local(CLIENT_PORTS + member)).unwrap();
        assert_enabled(&mut session, member);
    }
    // A successor of a record that the release wrote.
    session.expect(&[("SET text:0 other NX GET", "written after its tombstone was purged")]);
    session.expect(&[("APPEND expires:0 !", "8"), ("PEXPIRETIME expires:0", "4102444800000")]);
    nodes.iter_mut().for_each(Process::kill);
    assert_eq!(formats(), [5; 4]);
    let mut nodes = MEMBERS.map(|member| released.start(member));
    nodes.iter_mut().for_each(|node| drop(wait_until_ready(node)));
    Session::open(address).unwrap().wait_for("GETEX expires:0", "in 2100!");
}

#[test]
fn released_backup_restores_every_key_into_a_new_cluster() {
    let released = Released::unpack();
    let cluster = Cluster::start(1, &LIMITS);
    succeeds(&["restore", &released.path("backup"), "--connect", &cluster.address(0).to_string()]);
    released.assert_served(|| cluster.connect(0), "quorum");
}
