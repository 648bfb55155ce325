//! Data directories and a backup written by each release. The README in its directory describes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    mem::discriminant,
    net::TcpListener,
    path::Path,
    process::Command,
    time::UNIX_EPOCH,
};

use kv::{
    core::env::Entry,
    journal::{directory::Directory, scan::scan},
};
use redis::{Commands as _, Connection, RedisResult};
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, PATIENT, connect, local},
    process::{Process, eventually, orrery},
    rings::wait_until_ready,
    session::Session,
};

use crate::{
    golden::unhex,
    journal::entries,
    upgrade::{assert_enabled, journal_format},
};

const MEMBERS: [u16; 4] = [1, 2, 3, 4];
/// Member n listens for clients at this port plus n.
const CLIENT_PORTS: u16 = 30_460;

/// The settings with which a release wrote its sample.
struct Sample {
    commit: &'static str,
    /// Member n listens for peers at this port plus n.
    peer_ports: u16,
    max_value: &'static str,
    /// The Unix time to which the nodes' clocks are set, if the sample's versions may lie in a machine's future.
    clock_ms: Option<i128>,
}

const PLAIN: Sample =
    Sample { commit: "4475b2b", peer_ports: 30_470, max_value: "65536", clock_ms: None };
const CONDITIONAL: Sample = Sample {
    commit: "97f7b88",
    peer_ports: 28_100,
    max_value: "1048576",
    clock_ms: Some(1_798_405_200_000),
};
const ZONED: [Sample; 5] = [
    Sample { commit: "c9aa626", clock_ms: Some(1_798_571_400_000), ..CONDITIONAL },
    Sample { commit: "7922b694", clock_ms: Some(1_798_743_600_000), ..CONDITIONAL },
    Sample { commit: "e91573da", clock_ms: Some(1_798_895_400_000), ..CONDITIONAL },
    Sample { commit: "56c93570", clock_ms: Some(1_799_078_400_000), ..CONDITIONAL },
    Sample { commit: "a3a5e919", clock_ms: Some(1_799_420_700_000), ..CONDITIONAL },
];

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

/// Locks the ports of a sample. Its ring fixes them, so concurrent test runs on one machine take turns.
pub fn lock_ports(first: u16) -> File {
    let lock = std::env::temp_dir().join(format!("orrery-test-port-{first}.lock"));
    let lock = File::open(&lock).or_else(|_| File::create(&lock)).unwrap();
    lock.lock().unwrap();
    lock
}

/// A private copy of the released data.
struct Released {
    sample: Sample,
    copy: TempDir,
    /// The flag that gives all nodes the same clock.
    clock_offset: String,
}

impl Released {
    fn unpack(sample: Sample) -> Self {
        println!("the sample of {}", sample.commit);

        let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis().cast_signed();
        let offset = sample.clock_ms.map_or(0, |clock_ms| clock_ms - now_ms);
        let clock_offset = format!("--clock-offset-ms={offset}");
        Self { copy: unpack(sample.commit), sample, clock_offset }
    }

    fn limits(&self) -> [&str; 4] {
        ["--max-key", "512", "--max-value", self.sample.max_value]
    }

    fn path(&self, name: &str) -> String {
        self.copy.path().join(name).display().to_string()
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

    /// Starts a member with the cluster settings that it had in the release.
    fn start(&self, member: u16) -> Process {
        self.start_with(member, &[&["--gc-grace", "0"][..], &PATIENT].concat())
    }

    fn start_with(&self, member: u16, extra_args: &[&str]) -> Process {
        let peer = |member| local(self.sample.peer_ports + member).to_string();
        let client = local(CLIENT_PORTS + member).to_string();
        let name = format!("n{member}");
        let own = peer(member);
        let first = [1, 2, 3].map(peer);
        let data = self.path(&name);
        let initial = first.join(",");
        let mut args = vec!["serve", "--client", &client, "--peer", &own, "--data", &data];
        args.extend(["--evict-after", "0", &self.clock_offset]);
        args.extend(extra_args);
        match member {
            4 => args.extend(["--join", &first[0]]),
            _ => args.extend([&["--initial-cluster", &initial][..], &self.limits()].concat()),
        }
        eventually("a free peer port", || TcpListener::bind(&own).ok().map(drop));
        Process::start(&name, &args.into_iter().map(String::from).collect::<Vec<_>>())
    }

    /// Starts the cluster, and compares its keys and a new backup with the sample.
    fn open(&self) -> [Process; 4] {
        let mut nodes = MEMBERS.map(|member| self.start(member));
        assert_eq!(nodes.each_mut().map(wait_until_ready), ["n1", "n2", "n3", "n4"]);
        // n3 may lack the last writes.
        self.assert_served(|| connect(local(CLIENT_PORTS + 3)), "quorum");
        self.assert_served(|| connect(local(CLIENT_PORTS + 4)), "all");
        let backup = self.path("new-backup");
        succeeds(&["backup", &backup, "--connect", &local(CLIENT_PORTS + 1).to_string()]);
        let old = backup_lines(&self.path("backup"));
        let new = backup_lines(&backup);
        assert!(old.len() > 64, "64 headers and the records");
        assert_eq!(old.symmetric_difference(&new).collect::<Vec<_>>(), [""; 0]);
        nodes
    }

    /// Restores the backup into a new cluster, and compares its keys with the sample.
    fn restore(&self) -> Cluster {
        let cluster =
            Cluster::start(1, &[&self.limits()[..], &PATIENT, &[&self.clock_offset]].concat());
        succeeds(&["restore", &self.path("backup"), "--connect", &cluster.address(0).to_string()]);
        self.assert_served(|| cluster.connect(0), "quorum");
        cluster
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
    for keys in keys.collect::<Vec<_>>().chunks(100) {
        let mut pipeline = redis::pipe();
        for key in keys {
            pipeline.get(key).cmd("PEXPIRETIME").arg(key);
        }
        let replies: Vec<(Option<Vec<u8>>, i64)> = pipeline.query(connection)?;
        contents.extend(keys.iter().map(|key| key.to_vec()).zip(replies));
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
        // A new backup has the newest format.
        let text = fs::read_to_string(&path).unwrap().replacen(r#"_backup":3"#, r#"_backup":4"#, 1);
        let name = path.file_name().unwrap().display();
        text.lines().rev().skip(1).map(|line| format!("{name}: {line}")).collect::<Vec<_>>()
    });
    lines.collect()
}

#[test]
fn released_journals_are_intact_and_hold_every_kind_of_entry() {
    let released = Released::unpack(PLAIN);
    let mut found: Vec<Entry> = Vec::new();
    for member in MEMBERS {
        let data = released.path(&format!("n{member}"));
        succeeds(&["check", &data]);
        let journal = Directory::open_to_read(&Path::new(&data).join("member-0001")).unwrap();
        scan(&journal).unwrap().entries(|entry| found.push(entry)).unwrap();
    }
    let kinds = found.iter().map(discriminant).collect::<Vec<_>>();
    // Format 4 ends with `HintsDropped`.
    let samples = entries();
    let last = samples.iter().rposition(|(_, entry)| matches!(entry, Entry::HintsDropped(..)));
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
    let _lock = lock_ports(CLIENT_PORTS);
    Released::unpack(PLAIN).open();
}

#[test]
fn released_cluster_gets_conditional_writes_and_the_newest_format_by_itself() {
    let _lock = lock_ports(CLIENT_PORTS);
    let released = Released::unpack(PLAIN);
    let mut nodes = MEMBERS.map(|member| released.start(member));
    for node in nodes.iter_mut() {
        drop(wait_until_ready(node));
    }
    let address = local(CLIENT_PORTS + 1);
    let formats = || MEMBERS.map(|n| journal_format(Path::new(&released.path(&format!("n{n}")))));
    let mut session = Session::open(address).unwrap();
    succeeds(&["upgrade", "--connect", &address.to_string()]);
    session.wait_for("SET counter 0", "OK");
    for member in MEMBERS {
        let mut session = Session::open(local(CLIENT_PORTS + member)).unwrap();
        assert_enabled(&mut session, member);
    }
    // A successor of a record that the release wrote.
    session.expect(&[("SET text:0 other NX GET", "written after its tombstone was purged")]);
    session.expect(&[("APPEND expires:0 !", "8"), ("PEXPIRETIME expires:0", "4102444800000")]);
    nodes.iter_mut().for_each(Process::kill);
    assert_eq!(formats(), [6; 4]);
    let mut nodes = MEMBERS.map(|member| released.start(member));
    for node in nodes.iter_mut() {
        drop(wait_until_ready(node));
    }
    Session::open(address).unwrap().wait_for("GETEX expires:0", "in 2100!");
}

#[test]
fn released_backup_restores_every_key_into_a_new_cluster() {
    Released::unpack(PLAIN).restore();
}

/// Asserts that conditional writes build on those of the release.
fn assert_continued(session: &mut Session) {
    // Unlike an increment, this is safe to repeat while the nodes measure their clocks.
    session.wait_for("INCRBY count:0 0", "3");
    let increments: Vec<_> = (0..100).map(|number| format!("INCR count:{number}")).collect();
    assert_eq!(session.pipeline(&increments.join("\n")), ["4"; 100]);
}

#[test]
fn released_data_with_conditional_writes_serves_every_key_and_continues_its_counters() {
    let _lock = lock_ports(CLIENT_PORTS);
    let released = Released::unpack(CONDITIONAL);
    for data in MEMBERS.map(|member| released.path(&format!("n{member}"))) {
        succeeds(&["check", &data]);
        assert_eq!(journal_format(Path::new(&data)), 5);
    }
    let _nodes = released.open();
    assert_continued(&mut Session::open(local(CLIENT_PORTS + 2)).unwrap());
}

#[test]
fn released_backup_with_conditional_writes_restores_every_key_and_continues_its_counters() {
    let cluster = Released::unpack(CONDITIONAL).restore();
    assert_continued(&mut cluster.session(0));
}

#[test]
fn released_data_with_zones_serves_every_key_and_keeps_its_placement_and_limits() {
    for sample in ZONED {
        assert_opens_with_zones(&Released::unpack(sample));
    }
}

fn assert_opens_with_zones(released: &Released) {
    let _lock = lock_ports(CLIENT_PORTS);
    for data in MEMBERS.map(|member| released.path(&format!("n{member}"))) {
        succeeds(&["check", &data]);
        assert_eq!(journal_format(Path::new(&data)), 6);
    }

    let _nodes = released.open();
    let placements: [(String, u8); 4] =
        serde_json::from_slice(&fs::read(released.path("zones.json")).unwrap()).unwrap();
    for (member, (zone, weight)) in MEMBERS.into_iter().zip(placements) {
        Session::open(local(CLIENT_PORTS + member)).unwrap().expect(&[
            ("INFO node", &format!("…\nzone:{zone}\r\nweight:{weight}\r…")),
            ("INFO node", "…\nmax_key:512\r…\nmax_value:1048576\r…"),
        ]);
    }
    assert_continued(&mut Session::open(local(CLIENT_PORTS + 2)).unwrap());
}

#[test]
fn released_backup_of_a_cluster_with_zones_restores_every_key_and_continues_its_counters() {
    for sample in ZONED {
        let cluster = Released::unpack(sample).restore();
        assert_continued(&mut cluster.session(0));
    }
}
