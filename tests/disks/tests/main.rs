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
    cluster::{Cluster, consecutive_ports, local},
    kills::{Written, missing, restart_nodes, write_and_kill},
    process::{TEST_TIMEOUT, eventually, refused},
};

use self::{
    fuse::Machine,
    images::{Image, KINDS},
};

/// Reports that this machine lacks a capability. Writes to stderr directly, because the test runner captures the output
/// of passing tests.
fn skipped(what: &str, reason: &str) {
    writeln!(std::io::stderr(), "SKIPPED: no {what} here: {reason}").expect("an output");
}

/// Mounts `count` simulated disks. Without FUSE, reports the test as skipped and returns `None`.
fn machines(count: u64) -> Option<Vec<Machine>> {
    let machines: Result<Vec<Machine>, _> = (0..count).map(Machine::new).collect();
    machines
        .map_err(|reason| {
            skipped("FUSE mounts (needed to simulate power failures)", &reason.to_string())
        })
        .ok()
}

/// Starts a cluster with these data directories.
fn cluster_in(directories: &[PathBuf]) -> Cluster {
    let size = u16::try_from(directories.len()).expect("few nodes");
    Cluster::start_with_data_in(size, &[], || {
        let data = tempfile::tempdir().expect("a temporary directory");
        for (number, directory) in (1..).zip(directories) {
            symlink(directory, data.path().join(format!("n{number}"))).expect("a link");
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
fn write_until_exit(cluster: &mut Cluster, mut n: u32) -> u32 {
    let client = redis::Client::open(format!("redis://{}", cluster.address(0))).expect("a URL");
    let mut connection = None;

    // On an overloaded machine, any number of writes may fail before the disk does.
    let mut write = |n: u32| {
        let open = || client.get_connection_with_timeout(TEST_TIMEOUT).ok();
        let mut current = connection.take().or_else(open)?;
        current.set_read_timeout(Some(TEST_TIMEOUT)).expect("a socket");
        current.set::<_, _, ()>(format!("key {n}"), value(n)).ok()?;
        connection = Some(current);
        Some(true)
    };
    let node = &mut cluster.nodes[0];
    while eventually("a write or an exit", || {
        write(n).or_else(|| node.has_ended().then_some(false))
    }) {
        n += 1;
    }

    assert_eq!(cluster.nodes[0].wait().code(), Some(1));
    n
}

fn assert_has_keys(cluster: &Cluster, count: u32) {
    let mut connection = cluster.connect(0);
    for n in 0..count {
        let found: Option<String> = connection.get(format!("key {n}")).expect("a reply");
        assert_eq!(found, Some(value(n)), "key {n} of {count}");
    }
}

/// Asserts that a node exits on a full disk, cannot start until space is freed, and then has every key, including those
/// before `first`. Returns the log of the process that hit the full disk.
fn assert_survives_full_disk(
    cluster: &mut Cluster,
    first: u32,
    free_space: impl FnOnce(),
) -> String {
    let count = write_until_exit(cluster, first);
    let log = cluster.nodes[0].log();
    assert!(log.contains("disk full: no space for segment-"), "{log}");
    let mut restarted = cluster.process(0);
    assert_eq!(restarted.wait().code(), Some(1));
    assert!(
        restarted.log().contains("free some space and restart the node"),
        "{}",
        restarted.log()
    );
    free_space();
    restart_nodes(cluster);
    assert_has_keys(cluster, count);
    let () = cluster.connect(0).set("more", "").expect("the disk has space");
    log
}

#[test]
fn power_failures_under_load_lose_no_acknowledged_write() {
    for size in [1, 3] {
        let Some(mut machines) = machines(size) else { return };
        let mut cluster = cluster_in(&paths(&machines));
        let mut keys = Written::keys(6);
        let mut rounds = 0;
        let mut acknowledged = 0;
        // Repeat until a power failure has destroyed some unsynced data.
        let lost = loop {
            rounds += 1;
            let after = Duration::from_millis(100 + 37 * rounds);
            acknowledged += write_and_kill(&mut cluster, &mut keys, after);
            machines.iter_mut().for_each(Machine::cut_power);
            restart_nodes(&mut cluster);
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
fn full_disk_stops_the_node_without_data_loss() {
    let Some(machines) = machines(1) else { return };
    let mut cluster = cluster_in(&paths(&machines));
    machines[0].disk(|disk, _| disk.set_capacity(Some(disk.used_bytes())));
    let free_space = || machines[0].disk(|disk, _| disk.set_capacity(None));
    let log = assert_survives_full_disk(&mut cluster, 0, free_space);
    assert!(log.contains("no space for the next journal segment;"), "no early warning: {log}");
}

#[test]
fn start_on_a_full_disk_gives_advice_and_cleans_up() {
    let Some(machines) = machines(1) else { return };
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let data = machines[0].path();
    let start = |bytes| {
        machines[0].disk(move |disk, _| disk.set_capacity(Some(bytes)));
        let data = data.display().to_string();
        refused(&["serve", "--client", &client, "--peer", &peer, "--data", &data])
    };
    let reason = start(0);
    let named = format!("cannot use data directory {}: ", data.display());
    assert!(reason.contains(&named), "{reason}");
    assert!(reason.contains("; free some space, or choose another"), "{reason}");
    assert_eq!(std::fs::read_dir(data).expect("a directory").count(), 0);
    let reason = start(1 << 20);
    assert!(reason.contains("disk full: no space for segment-00000001;"), "{reason}");
    let left = std::fs::read_dir(data).expect("a directory");
    let left: Vec<_> = left.map(|entry| entry.expect("an entry").file_name()).collect();
    assert_eq!(left, ["lock"]);
}

#[test]
fn failed_fsync_stops_the_node_without_data_loss() {
    let Some(mut machines) = machines(1) else { return };
    let mut cluster = cluster_in(&paths(&machines));
    let mut count = 0;
    for round in 0..4 {
        machines[0].disk(|disk, random| disk.fail_next_sync(random));
        count = write_until_exit(&mut cluster, count);
        let log = cluster.nodes[0].log();
        assert!(log.contains("failed to write the journal; exiting immediately error="), "{log}");
        // After a failed fsync the kernel marks the pages clean, so they never reach the disk, even if a later fsync
        // succeeds.
        if round % 2 == 1 {
            machines[0].cut_power();
        }
        restart_nodes(&mut cluster);
        let mut connection = cluster.connect(0);
        for n in count..count + 50 {
            let () = connection.set(format!("key {n}"), value(n)).expect("the node serves");
        }
        count += 50;
        assert_has_keys(&cluster, count);
    }
}

/// Runs a test on each file system that this machine supports.
fn on_each_file_system(test: impl Fn(&Image) -> Result<(), String>) {
    for kind in KINDS {
        if let Err(reason) = Image::new(kind).and_then(|image| test(&image)) {
            skipped(kind.name, &reason);
        }
    }
}

/// Starts a single node with its data directory on this file system.
fn node_on(image: &Image) -> Cluster {
    let directory = image.path().join("data");
    std::fs::create_dir(&directory).expect("an empty file system");
    cluster_in(&[directory])
}

/// Grows a file until the file system is full.
fn fill_disk(path: &Path) {
    let mut file = File::create(path).expect("a file");
    for size in [8 << 20, 4_096] {
        let bytes = vec![1; size];
        while file.write_all(&bytes).and_then(|()| file.sync_data()).is_ok() {}
    }
}

#[test]
fn full_file_system_stops_the_node_without_data_loss() {
    on_each_file_system(|image| {
        let mut cluster = node_on(image);
        let mut connection = cluster.connect(0);
        let first = 100;
        for n in 0..first {
            let () = connection.set(format!("key {n}"), value(n)).expect("the disk has space");
        }
        let ballast = image.path().join("ballast");
        fill_disk(&ballast);
        let free_space = || std::fs::remove_file(&ballast).expect("the ballast exists");
        assert_survives_full_disk(&mut cluster, first, free_space);
        Ok(())
    });
}

#[test]
fn file_system_shutdown_stops_the_node_without_data_loss() {
    on_each_file_system(|image| {
        let stop = image.shutdown_fn()?;
        let mut cluster = node_on(image);
        let mut observer = cluster.session(0);
        let count = std::thread::scope(|scope| {
            scope.spawn(|| {
                // The second write begins once the first is acknowledged.
                observer.wait_for("EXISTS \"key 1\"", "1");
                std::thread::sleep(Duration::from_millis(300));
                stop();
            });
            write_until_exit(&mut cluster, 0)
        });
        assert!(count > 0);
        image.remount();
        restart_nodes(&mut cluster);
        assert_has_keys(&cluster, count);
        Ok(())
    });
}
