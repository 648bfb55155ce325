//! Backup of a cluster into a directory, and restore into any cluster.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use redis::{Commands as _, Connection};
use rustix::process::Signal;
use serde_json::Value;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local},
    process::{Process, eventually, orrery, refused},
    rings::{assert_filled, fill, ring, wait_until_ready},
};

/// Runs `orrery` against the first node, asserts success, and returns its standard output.
fn run_ok(cluster: &Cluster, args: &[&str]) -> String {
    let (code, text, error) = orrery(&with_node(cluster, args));
    assert_eq!(code, Some(0), "{text}{error}");
    text
}

/// Like [`run_ok`], for a command that leaves out keys.
fn run_incomplete(cluster: &Cluster, args: &[&str]) -> String {
    let (code, text, error) = orrery(&with_node(cluster, args));
    assert_eq!(code, Some(3), "{text}{error}");
    text
}

fn with_node<'a>(cluster: &Cluster, args: &[&'a str]) -> Vec<&'a str> {
    let address: &'static str = cluster.address(0).to_string().leak();
    [args, &["--connect", address]].concat()
}

fn parts(directory: &Path) -> Vec<PathBuf> {
    let mut parts: Vec<PathBuf> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    parts.sort();
    parts
}

fn values(connection: &mut Connection, keys: &[String]) -> BTreeMap<String, Option<String>> {
    let found: Vec<Option<String>> = connection.mget(keys).unwrap();
    keys.iter().cloned().zip(found).collect()
}

/// Writes records of every kind: spread over many slots, in one large slot, empty, and deleted. Returns their keys.
fn write_all_kinds(cluster: &Cluster) -> Vec<String> {
    fill(cluster, 0, 1_500);
    let mut connection = cluster.connect(1);
    let tagged: Vec<String> = (0..700).map(|n| format!("{{tag}}{n}")).collect();
    for keys in tagged.chunks(100) {
        let pairs: Vec<_> = keys.iter().map(|key| (key, key.repeat(3))).collect();
        connection.mset::<_, _, ()>(&pairs).unwrap();
    }
    let odd = ["", "two\r\nlines", "\"quoted\" \\ \u{1f980}"];
    for key in odd {
        connection.set::<_, _, ()>(key, key).unwrap();
    }
    connection.del::<_, ()>(&["k7", "k8", "{tag}9"]).unwrap();
    let plain = (0..1_500).map(|n| format!("k{n}"));
    plain.chain(tagged).chain(odd.map(String::from)).collect()
}

#[test]
fn restore_works_at_any_cluster_size_and_keeps_newer_writes() {
    let cluster = Cluster::start(3, &[]);
    let keys = write_all_kinds(&cluster);
    let before = values(&mut cluster.connect(2), &keys);
    let directory = tempfile::tempdir().unwrap();
    let backup_path = directory.path().join("new/folder").display().to_string();
    let text = run_ok(&cluster, &["backup", &backup_path]);
    assert!(text.ends_with("2203 records (2200 values)\n"), "{text}");
    assert_eq!(parts(Path::new(&backup_path)).len(), 64);
    for nodes in [1, 5] {
        let other = Cluster::start(nodes, &[]);
        for _ in 0..2 {
            let text = run_ok(&other, &["restore", &backup_path, "--json"]);
            let json: Value = serde_json::from_str(&text).unwrap();
            assert_eq!((&json["records"], &json["values"]), (&2_203.into(), &2_200.into()));
            assert_eq!(values(&mut other.connect(nodes - 1), &keys), before);
        }
    }
    // Restore into the source cluster, after newer writes.
    let mut connection = cluster.connect(0);
    connection.set::<_, _, ()>("k1", "newer").unwrap();
    connection.set::<_, _, ()>("k7", "again").unwrap();
    connection.del::<_, ()>("k2").unwrap();
    let later = values(&mut connection, &keys);
    let text = run_incomplete(&cluster, &["restore", &backup_path]);
    assert!(text.contains(r#"(--overwrite replaces it): "k1""#), "{text}");
    run_ok(&cluster, &["restore", &backup_path, "--prefer", "cluster"]);
    assert_eq!(values(&mut cluster.connect(1), &keys), later);
    assert_eq!(later["k1"].as_deref(), Some("newer"));
}

#[test]
fn backup_resumes_on_request_and_never_overwrites_a_complete_or_foreign_one() {
    let cluster = Cluster::start(1, &[]);
    let other = Cluster::start(1, &[]);
    fill(&cluster, 0, 1_000);
    let directory = tempfile::tempdir().unwrap();
    let backup_path = directory.path().display().to_string();
    let error = refused(&with_node(&cluster, &["restore", &backup_path]));
    assert!(error.contains("contains no backup"), "{error}");
    run_ok(&cluster, &["backup", &backup_path]);
    let all_parts = parts(directory.path());
    let contents = |path: &PathBuf| fs::read(path).unwrap();
    let before: Vec<Vec<u8>> = all_parts.iter().map(contents).collect();
    let error = refused(&with_node(&cluster, &["backup", &backup_path]));
    assert!(error.contains("already holds a complete backup; choose another directory"), "{error}");
    fs::rename(&all_parts[9], all_parts[9].with_extension("unfinished")).unwrap();
    fs::remove_file(&all_parts[40]).unwrap();
    let error = refused(&with_node(&other, &["restore", &backup_path]));
    assert!(error.contains("holds an incomplete backup (62 of 64 files)"), "{error}");
    let error = refused(&with_node(&other, &["backup", &backup_path]));
    assert!(error.contains("holds a backup of cluster"), "{error}");
    let oldest = fs::File::open(&parts(directory.path())[5]).unwrap();
    oldest.set_modified(std::time::UNIX_EPOCH).unwrap();
    let error = refused(&with_node(&cluster, &["backup", &backup_path]));
    assert!(error.contains("unfinished backup (62 of 64 files)"), "{error}");
    let (code, text, warning) = orrery(&with_node(&cluster, &["backup", &backup_path, "--resume"]));
    assert_eq!(code, Some(0), "{warning}");
    assert!(warning.contains("years old"), "{warning}");
    assert!(text.contains("; resumed with 62 of 64 files complete"), "{text}");
    assert_eq!(parts(directory.path()), all_parts);
    assert!(all_parts.iter().map(contents).eq(before.iter().cloned()));
    // A corrupt backup restores nothing, even if only its last part is corrupt.
    let mut bytes = contents(&all_parts[63]);
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&all_parts[63], bytes).unwrap();
    let error = refused(&with_node(&other, &["restore", &backup_path]));
    assert!(error.contains("slots-16128-16383.jsonl is corrupt"), "{error}");
    fs::remove_file(&all_parts[3]).unwrap();
    let error = refused(&with_node(&cluster, &["backup", &backup_path]));
    assert!(error.contains("delete the corrupt file, and run the backup again"), "{error}");
    fs::write(&all_parts[3], &before[3]).unwrap();
    let count: usize = redis::cmd("DBSIZE").query(&mut other.connect(0)).unwrap();
    assert_eq!(count, 0);
    fs::write(&all_parts[63], &before[63]).unwrap();
    run_ok(&other, &["restore", &backup_path]);
    assert_filled(&mut other.connect(0), 1_000);
}

#[test]
fn backup_tolerates_a_minority_of_down_members() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    let directory = tempfile::tempdir().unwrap();
    let backup_path = |name: &str| directory.path().join(name).display().to_string();
    cluster.nodes[2].kill();
    let text = run_ok(&cluster, &["backup", &backup_path("two")]);
    assert!(text.contains("1000 records"), "{text}");
    assert!(text.contains("n3 unreachable, but a quorum was read"), "{text}");
    cluster.nodes[1].kill();
    let error = refused(&with_node(&cluster, &["backup", &backup_path("one"), "--timeout", "1"]));
    assert!(error.contains("2 of 3 members could not be read"), "{error}");
    assert!(error.contains("the slots on n1 n2 n3 need a majority"), "{error}");
}

#[test]
fn backup_ignores_a_foreign_node_at_a_members_address() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    fill(&cluster, 0, 300);
    cluster.nodes[2].kill();
    let client = cluster.address(2).to_string();
    let peer = consecutive_ports(1) + 10_000;
    let args = ["serve", "--client", &client, "--peer", &local(peer).to_string()];
    let mut foreign_node = Process::start("stranger", &args.map(String::from));
    wait_until_ready(&mut foreign_node);
    let mut connection = connect(cluster.address(2));
    connection.set::<_, _, ()>("k1", "foreign").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let backup_path = directory.path().display().to_string();
    let text = run_ok(&cluster, &["backup", &backup_path]);
    assert!(text.contains("300 records"), "{text}");
    assert!(text.contains("n3 unreachable, but a quorum was read"), "{text}");
}

#[test]
fn restore_writes_at_quorum_regardless_of_the_default_level() {
    let mut cluster = Cluster::start(3, &["--default-write", "one", "--evict-after", "0"]);
    fill(&cluster, 0, 100);
    let directory = tempfile::tempdir().unwrap();
    let backup_path = directory.path().display().to_string();
    run_ok(&cluster, &["backup", &backup_path]);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let restore = with_node(&cluster, &["restore", &backup_path, "--timeout", "1"]);
    assert!(refused(&restore).contains("cannot check"));
    let error = refused(&[&restore[..], &["--prefer", "backup"]].concat());
    assert!(error.contains("TIMEOUT"), "{error}");
    assert!(!error.contains("UNLINK"), "{error}");
    run_ok(&cluster, &["restore", &backup_path, "--level", "one"]);
}

#[test]
fn records_command_rejects_future_versions_and_invalid_arguments() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let mut records_command = |words: &[&str]| -> String {
        let mut command = redis::cmd("RECORDS");
        command.arg(words);
        // A new node changes its ring just after it has begun to serve.
        eventually("a stable ring", || match command.query::<redis::Value>(&mut connection) {
            Ok(value) => Some(format!("{value:?}")),
            Err(error) if error.code() == Some("TRYAGAIN") => None,
            Err(error) => Some(error.to_string()),
        })
    };
    let ahead = u64::MAX.to_string();
    let error = records_command(&["RESTORE", "k", &ahead, "n1", "v"]);
    assert!(error.contains("ahead of this node's clock"), "{error}");
    assert!(records_command(&["RESTORE", "k", "-1", "n1", "v"]).contains("is not a number"));
    assert!(records_command(&["RESTORE", "k", "1", "n0", "v"]).contains("n0"));
    assert!(
        records_command(&["LIST", "0", "16384", "9"]).contains("is not a number from 0 to 16383")
    );
    assert!(records_command(&["LIST", "9", "8", "9"]).contains("is not a number from 9 to 16383"));
    assert!(records_command(&["LIST", "0", "1", "0"]).contains("is not a number from 1 to 256"));
    let empty = records_command(&["LIST", "0", "16383", "256"]);
    assert!(empty.ends_with("int(1)])"), "{empty}");
    assert_eq!(records_command(&["RESTORE", "k", "5", "n9", "v"]), "ok");
    assert_eq!(records_command(&["RESTORE", "k", "4", "n9"]), "ok");
    let all = records_command(&["LIST", "0", "16383", "256"]);
    let bulk = |text: &str| format!("bulk-string('{text:?}')");
    let record = ["k", "5", "n9", "v"].map(bulk).join(", ");
    assert!(all.contains(&record), "{all}");
}

#[test]
fn restore_counts_superseded_records_and_flags_bring_them_back() {
    let cluster = Cluster::start(3, &["--allow-flush"]);
    fill(&cluster, 0, 600);
    let mut connection = cluster.connect(0);
    connection.set_ex::<_, _, ()>("expires", "v", 10_000).unwrap();
    connection.del::<_, ()>("k9").unwrap();
    let keys: Vec<String> = (0..600).map(|n| format!("k{n}")).chain(["expires".into()]).collect();
    let mut expected = values(&mut connection, &keys);
    let expiry: u64 = connection.pexpire_time("expires").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let backup_path = directory.path().display().to_string();
    run_ok(&cluster, &["backup", &backup_path]);
    redis::cmd("FLUSHALL").exec(&mut connection).unwrap();
    connection.mset::<_, _, ()>(&[("k1", "newer"), ("k9", "newer")]).unwrap();

    let text = run_incomplete(&cluster, &["restore", &backup_path]);
    assert!(text.starts_with("0 records restored ("), "{text}");
    assert!(text.contains("\n  599 keys, deleted after the backup (--undelete"), "{text}");
    assert!(text.contains("\n  1 key, with a newer value (--overwrite"), "{text}");
    let counts = |flag: &str| {
        let run = if flag == "--overwrite" { run_ok } else { run_incomplete };
        let json = run(&cluster, &["restore", &backup_path, "--json", flag]);
        let json: Value = serde_json::from_str(&json).unwrap();
        ["records", "restored", "rewritten", "superseded", "superseded_by_delete"]
            .map(|field| json[field].as_u64().unwrap())
    };
    assert_eq!(counts("--as-new-writes"), [601, 0, 0, 601, 599]);

    assert_eq!(counts("--undelete"), [601, 599, 599, 2, 0]);
    let original = expected.insert("k1".into(), Some("newer".into())).unwrap();
    expected.insert("k9".into(), Some("newer".into()));
    assert_eq!(values(&mut cluster.connect(1), &keys), expected);
    assert_eq!(connection.pexpire_time::<_, u64>("expires").unwrap(), expiry);

    // The same bytes without their expiry time are a newer value. The backup's tombstone of k9 deletes nothing.
    connection.set::<_, _, ()>("expires", "v").unwrap();
    assert_eq!(counts("--overwrite"), [601, 600, 2, 1, 0]);
    expected.insert("k1".into(), original);
    assert_eq!(values(&mut cluster.connect(2), &keys), expected);
    assert_eq!(connection.pexpire_time::<_, u64>("expires").unwrap(), expiry);
}

#[test]
fn restore_does_not_count_expired_values_as_restored() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let json = |args: &[&str]| -> Value { serde_json::from_str(&run_ok(&cluster, args)).unwrap() };
    // On a busy machine the value may expire before the backup reads it.
    let directory = eventually("a backup with the value", || {
        let directory = tempfile::tempdir().unwrap();
        connection.set_ex::<_, _, ()>("", "v", 2).unwrap();
        let backup = json(&["backup", directory.path().to_str().unwrap(), "--json"]);
        (backup["values"] == 1).then_some(directory)
    });
    eventually("expiry", || (!connection.exists::<_, bool>("").unwrap()).then_some(()));
    let report = json(&["restore", directory.path().to_str().unwrap(), "--json", "--overwrite"]);
    assert_eq!((&report["restored"], &report["expired"]), (&0.into(), &1.into()), "{report}");
}

#[test]
fn restore_replaces_a_conditional_write_only_if_told_to() {
    let source = Cluster::start(1, &[]);
    let target = Cluster::start(1, &[]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    source.session(0).expect(&[("MSET counted 500 deleted 500 other 500", "OK")]);
    run_ok(&source, &["backup", path]);
    let mut connection = target.connect(0);
    redis::pipe()
        .incr("counted", 1)
        .incr("deleted", 1)
        .del("deleted")
        .exec(&mut connection)
        .unwrap();
    let mut all =
        || connection.mget::<_, Vec<Option<u32>>>(&["counted", "deleted", "other"]).unwrap();

    let (code, _, error) = orrery(&with_node(&target, &["restore", path]));
    assert_ne!(code, Some(0), "{error}");
    assert!(error.contains("2 keys"), "{error}");
    assert!(error.contains("--prefer"), "{error}");
    assert_eq!(all(), [Some(1), None, None]);
    let text = run_ok(&target, &["restore", path, "--prefer", "cluster"]);
    assert!(text.contains("1 key, deleted after the backup"), "{text}");
    assert_eq!(all(), [Some(1), None, Some(500)]);
    run_ok(&target, &["restore", path, "--prefer", "cluster", "--undelete"]);
    assert_eq!(all(), [Some(1), Some(500), Some(500)]);
    run_ok(&target, &["restore", path, "--prefer", "backup"]);
    assert_eq!(all(), [Some(500); 3]);
}

#[test]
fn restore_takes_no_older_value_for_newer_than_a_counter() {
    let source = Cluster::start(1, &[]);
    let target = Cluster::start(1, &[]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    source.session(0).expect(&[("SET visits 1", "OK")]);
    target.session(0).expect(&[("SET visits 500", "OK")]);
    source.session(0).expect(&[("INCR visits", "2")]);
    run_ok(&source, &["backup", path]);

    let text = run_incomplete(&target, &["restore", path]);
    assert!(text.contains(r#"(--prefer backup replaces it): "visits""#), "{text}");
    target.session(0).expect(&[("GET visits", "500")]);

    run_ok(&target, &["restore", path, "--prefer", "backup"]);
    target.session(0).expect(&[("GET visits", "2")]);
}

#[test]
fn backup_goes_on_at_another_member_if_its_first_one_stops() {
    let mut cluster = Cluster::start(3, &["--evict-after", "0"]);
    fill(&cluster, 0, 1_000);
    let directory = tempfile::tempdir().unwrap();
    let args = with_node(&cluster, &["backup", directory.path().to_str().unwrap()]);

    eventually("the client addresses of all members", || {
        let ring = ring(0, &cluster)?;
        ring["members"].as_array()?.iter().all(|member| member["client"].is_string()).then_some(())
    });

    // The backup waits for the stopped member, so it cannot finish before its first one is gone.
    cluster.nodes[2].signal(Signal::STOP);
    let args: Vec<String> = args.into_iter().map(String::from).collect();
    let mut backup = Process::start("backup", &args);
    eventually("the first file", || (!parts(directory.path()).is_empty()).then_some(()));
    cluster.nodes[0].kill();
    cluster.nodes[2].signal(Signal::CONT);

    assert!(backup.wait().success(), "{}", backup.log());
    assert!(backup.all_printed()[0].contains("1000 records"));
}
