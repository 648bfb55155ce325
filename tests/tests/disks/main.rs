//! Real servers on disks that lose power, fill up and fail. No acknowledged write may be lost.

mod fuse;
mod images;

use std::{
    fs::File,
    io::Write as _,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use redis::Commands as _;
use tests::{
    cluster::{Cluster, local, ports_in_a_row},
    kills::{Written, missing, start_again, write_and_kill},
    process::refused,
};

use self::{
    fuse::Machine,
    images::{Image, KINDS},
};

/// Reports that this machine lacks a capability. Writes to stderr directly, because the test runner captures the output
/// of passing tests.
fn skipped(what: &str, why: &str) {
    writeln!(std::io::stderr(), "SKIPPED: no {what} here: {why}").expect("an output");
}

/// Mounts `count` simulated disks. Without FUSE, reports the test as skipped and returns `None`.
fn machines(count: u64) -> Option<Vec<Machine>> {
    let machines: Result<Vec<Machine>, _> = (0..count).map(Machine::new).collect();
    machines
        .map_err(|why| skipped("FUSE mounts (needed to simulate power failures)", &why.to_string()))
        .ok()
}

/// Starts a cluster with these data directories.
fn cluster_in(folders: &[PathBuf]) -> Cluster {
    let size = u16::try_from(folders.len()).expect("few nodes");
    Cluster::start_with_data_in(size, &[], || {
        let data = tempfile::tempdir().expect("a temporary directory");
        for (number, folder) in (1..).zip(folders) {
            symlink(folder, data.path().join(format!("n{number}"))).expect("a link");
        }
        data
    })
}

fn paths(machines: &[Machine]) -> Vec<PathBuf> {
    machines.iter().map(|machine| machine.path().to_path_buf()).collect()
}

/// Returns the value of key `n`, long enough to fill a disk quickly.
fn value(n: u32) -> String {
    format!("{n:0200}")
}

/// Writes keys from `n` on until the node exits. Returns the first key that was not acknowledged.
fn write_until_it_ends(cluster: &mut Cluster, mut n: u32) -> u32 {
    let mut connection = cluster.connect(0);
    while connection.set::<_, _, ()>(format!("key {n}"), value(n)).is_ok() {
        n += 1;
    }
    assert_eq!(cluster.nodes[0].wait().code(), Some(1));
    n
}

fn has_all(cluster: &Cluster, count: u32) {
    let mut connection = cluster.connect(0);
    for n in 0..count {
        let found: Option<String> = connection.get(format!("key {n}")).expect("a reply");
        assert_eq!(found, Some(value(n)), "key {n} of {count}");
    }
}

/// Asserts that a node exits on a full disk, cannot start until space is freed, and then has every key, including those
/// before `first`. Returns the log of the process that hit the full disk.
fn outlives_a_full_disk(cluster: &mut Cluster, first: u32, make_room: impl FnOnce()) -> String {
    let count = write_until_it_ends(cluster, first);
    let log = cluster.nodes[0].log();
    assert!(log.contains("disk full: no space for segment-"), "{log}");
    let mut again = cluster.process(0);
    assert_eq!(again.wait().code(), Some(1));
    assert!(again.log().contains("free some space and restart the node"), "{}", again.log());
    make_room();
    start_again(cluster);
    has_all(cluster, count);
    let () = cluster.connect(0).set("more", "").expect("the disk has space");
    log
}

#[test]
fn losses_of_power_in_the_middle_of_a_load_lose_nothing_that_was_acknowledged() {
    for size in [1, 3] {
        let Some(mut machines) = machines(size) else { return };
        let mut cluster = cluster_in(&paths(&machines));
        let mut keys = Written::keys(6);
        let (mut rounds, mut acknowledged) = (0, 0);
        // Repeat until a power failure has destroyed some unsynced data.
        let lost = loop {
            rounds += 1;
            let after = Duration::from_millis(100 + 37 * rounds);
            acknowledged += write_and_kill(&mut cluster, &mut keys, after);
            machines.iter_mut().for_each(Machine::cut_power);
            start_again(&mut cluster);
            assert_eq!(missing(&cluster, &keys), [""; 0], "{size} nodes, round {rounds}");
            let counts = machines.iter().map(|machine| machine.disk(|disk, _| disk.counts()));
            let lost: u64 = counts.map(|counts| counts.lost_sectors + counts.torn_sectors).sum();
            if rounds >= 6 && acknowledged > 0 && lost > 0 {
                break lost;
            }
            assert!(rounds < 50, "{acknowledged} writes, {lost} sectors lost");
        };
        println!(
            "{size} nodes: {rounds} power failures, {lost} unsynced sectors lost, {acknowledged} acknowledged writes kept"
        );
    }
}

#[test]
fn a_full_disk_ends_the_node_and_loses_nothing() {
    let Some(machines) = machines(1) else { return };
    let mut cluster = cluster_in(&paths(&machines));
    machines[0].disk(|disk, _| disk.set_capacity(Some(disk.used_bytes())));
    let make_room = || machines[0].disk(|disk, _| disk.set_capacity(None));
    let log = outlives_a_full_disk(&mut cluster, 0, make_room);
    assert!(log.contains("no space for the next journal segment;"), "no early warning: {log}");
}

#[test]
fn a_start_on_a_full_disk_says_what_to_do_and_leaves_nothing() {
    let Some(machines) = machines(1) else { return };
    let port = ports_in_a_row(1);
    let (client, peer) = (local(port).to_string(), local(port + 10_000).to_string());
    let data = machines[0].path();
    let start = |bytes| {
        machines[0].disk(move |disk, _| disk.set_capacity(Some(bytes)));
        let data = data.display().to_string();
        refused(&["serve", "--client", &client, "--peer", &peer, "--data", &data])
    };
    let why = start(0);
    let named = format!("cannot use data directory {}: ", data.display());
    assert!(why.contains(&named) && why.contains("; free some space, or choose another"), "{why}");
    assert_eq!(std::fs::read_dir(data).expect("a directory").count(), 0);
    let why = start(1 << 20);
    assert!(why.contains("disk full: no space for segment-00000001;"), "{why}");
    let left = std::fs::read_dir(data).expect("a directory");
    let left: Vec<_> = left.map(|entry| entry.expect("an entry").file_name()).collect();
    assert_eq!(left, ["lock"]);
}

#[test]
fn a_sync_that_fails_ends_the_node_and_loses_nothing() {
    let Some(mut machines) = machines(1) else { return };
    let mut cluster = cluster_in(&paths(&machines));
    let mut count = 0;
    for round in 0..4 {
        machines[0].disk(|disk, random| disk.fail_next_sync(random));
        count = write_until_it_ends(&mut cluster, count);
        let log = cluster.nodes[0].log();
        assert!(log.contains("failed to write the journal; exiting immediately error="), "{log}");
        // After a failed fsync the kernel marks the pages clean, so they never reach the disk, even if a later fsync
        // succeeds.
        if round % 2 == 1 {
            machines[0].cut_power();
        }
        start_again(&mut cluster);
        let mut connection = cluster.connect(0);
        for n in count..count + 50 {
            let () = connection.set(format!("key {n}"), value(n)).expect("the node serves");
        }
        count += 50;
        has_all(&cluster, count);
    }
}

/// Runs a test on each file system that this machine supports.
fn on_each_file_system(trial: impl Fn(&Image) -> Result<(), String>) {
    for kind in KINDS {
        if let Err(why) = Image::new(kind).and_then(|image| trial(&image)) {
            skipped(kind.name, &why);
        }
    }
}

/// Starts a single node with its data directory on this file system.
fn node_on(image: &Image) -> Cluster {
    let folder = image.path().join("data");
    std::fs::create_dir(&folder).expect("an empty file system");
    cluster_in(&[folder])
}

/// Grows a file until the file system is full.
fn fill(path: &Path) {
    let mut file = File::create(path).expect("a file");
    for size in [8 << 20, 4_096] {
        let bytes = vec![1; size];
        while file.write_all(&bytes).and_then(|()| file.sync_data()).is_ok() {}
    }
}

#[test]
fn a_node_on_a_file_system_that_is_full_ends_and_loses_nothing() {
    on_each_file_system(|image| {
        let mut cluster = node_on(image);
        let mut connection = cluster.connect(0);
        let first = 100;
        for n in 0..first {
            let () = connection.set(format!("key {n}"), value(n)).expect("the disk has space");
        }
        let ballast = image.path().join("ballast");
        fill(&ballast);
        let make_room = || std::fs::remove_file(&ballast).expect("the ballast exists");
        outlives_a_full_disk(&mut cluster, first, make_room);
        Ok(())
    });
}

#[test]
fn a_node_whose_file_system_takes_no_more_writes_under_load_ends_and_loses_nothing() {
    on_each_file_system(|image| {
        let stop = image.to_stop()?;
        let mut cluster = node_on(image);
        let count = std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(Duration::from_millis(300));
                stop();
            });
            write_until_it_ends(&mut cluster, 0)
        });
        assert!(count > 0);
        image.repair();
        start_again(&mut cluster);
        has_all(&cluster, count);
        Ok(())
    });
}
