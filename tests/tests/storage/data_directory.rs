//! Operator mistakes with the data directory: removed, unlocked, unmounted, shared, or oddly named.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
    process::Command,
};

use redis::Commands as _;
use rustix::process::Signal;
use serde_json::Value;
use tests::{
    cluster::{Cluster, ask, connect, consecutive_ports, local},
    damage::segments,
    process::{Process, binary, eventually, orrery, refused},
    rings::{assert_filled, fill, wait_until_ready},
};

/// Builds an `orrery serve` command with this client port.
fn serve(port: u16) -> Command {
    let mut command = Command::new(binary());
    command.args(["serve", "--client", &local(port).to_string()]);
    command.args(["--peer", &local(port + 10_000).to_string()]);
    command
}

#[test]
fn replica_exits_when_one_of_its_segments_is_removed() {
    let mut cluster = Cluster::start_with_data(2, &[]);
    fill(&cluster, 0, 10);
    fs::remove_file(&segments(&cluster.data(1))[0]).unwrap();
    assert_eq!(cluster.nodes[1].wait().code(), Some(1));
    let log = cluster.nodes[1].log();
    assert!(log.contains("was lost while the node ran: segment-00000001 was removed"), "{log}");
}

#[test]
fn sole_owner_without_its_directory_rejects_writes_and_allows_a_backup() {
    for durability in ["always", "none"] {
        let mut cluster = Cluster::start_with_data(1, &["--durability", durability]);
        fill(&cluster, 0, 100);
        let aside = tempfile::tempdir().unwrap();
        fs::rename(cluster.data(0), aside.path().join("moved")).unwrap();
        cluster.nodes[0].logs("data directory lost; rejecting requests");
        let reply = ask(&cluster.stream(0), "SET k0 lost\r\n").remove(0);
        assert!(reply.starts_with('-'), "{durability}: {reply}");
        let backup = aside.path().join("backup");
        let at = cluster.address(0).to_string();
        let (code, text, stderr) = orrery(&["backup", backup.to_str().unwrap(), "--connect", &at]);
        assert_eq!(code, Some(0), "{text}{stderr}");
        assert!(text.contains(": 100 records"), "{text}{stderr}");
        cluster.nodes[0].signal(Signal::TERM);
        assert_eq!(cluster.nodes[0].wait().code(), Some(1));
    }
}

#[test]
fn removed_lock_file_neither_admits_a_second_node_nor_prevents_a_restart() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 100);
    let data = cluster.data(0);
    let port = consecutive_ports(1);
    fs::remove_file(data.join("lock")).unwrap();
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let stderr =
        refused(&["serve", "--client", &client, "--peer", &peer, "--data", data.to_str().unwrap()]);
    assert!(stderr.contains("another process is using the data directory"), "{stderr}");
    eventually("a new lock file", || data.join("lock").exists().then_some(()));
    cluster.nodes[0].kill();
    fs::remove_file(data.join("lock")).unwrap();
    cluster.nodes[0] = cluster.process(0);
    assert_eq!(wait_until_ready(&mut cluster.nodes[0]), "n1");
    assert_filled(&mut cluster.connect(0), 100);
}

#[test]
fn foreign_directory_named_like_a_member_is_left_alone() {
    let data = tempfile::tempdir().unwrap();
    let file = data.path().join("member-7/photo");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, "mine").unwrap();
    let mut command = serve(consecutive_ports(1));
    command.arg("--data").arg(data.path());
    let mut node = Process::run("n1", command);
    assert_eq!(node.wait().code(), Some(1));
    assert!(node.log().contains("is not empty"), "{}", node.log());
    assert!(file.exists(), "{}", node.log());
}

#[test]
fn unusual_paths_work_for_every_command_and_stay_private() {
    let parent = tempfile::tempdir().unwrap();
    let path = |name: &[u8]| parent.path().join(OsStr::from_bytes(name));
    let data = path(b"data \xff\r\nrole:slave");
    let backup = path(b"backup \xfe");
    let port = consecutive_ports(1);
    let mut command = serve(port);
    command.arg("--data").arg(&data);
    let mut node = Process::run("n1", command);
    wait_until_ready(&mut node);
    let () = connect(local(port)).set("k", "v").unwrap();
    let info: String = redis::cmd("INFO").query(&mut connect(local(port))).unwrap();
    assert!(info.contains(r"\r\nrole:slave"), "{info}");
    assert!(!info.contains("\nrole:slave"), "{info}");
    let json = |command: &str, dir: &Path, extra_args: &[&str]| -> Value {
        let output =
            Command::new(binary()).arg(command).arg(dir).arg("--json").args(extra_args).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let at = ["--connect", &local(port).to_string()];
    assert_eq!(json("backup", &backup, &at)["values"], 1);
    assert_eq!(json("restore", &backup, &at)["restored"], 1);
    node.kill();
    assert_eq!(json("check", &data, &[])["values"], 1);
    for private in [&data, &data.join("lock"), &data.join("member-0001"), &backup] {
        assert_eq!(fs::metadata(private).unwrap().mode() & 0o077, 0, "{private:?}");
    }
}

#[test]
fn file_size_limit_is_an_error_and_no_fatal_signal() {
    let data = tempfile::tempdir().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -f 64 && exec \"$@\"", "sh"]).arg(binary());
    command.args(serve(consecutive_ports(1)).get_args()).arg("--data").arg(data.path());
    let mut node = Process::run("n1", command);
    assert_eq!(node.wait().code(), Some(1));
    assert!(node.log().contains("File too large"), "{}", node.log());
}

#[test]
fn require_data_refuses_a_missing_or_empty_volume_and_creates_nothing() {
    let mut cluster = Cluster::start_with_data(1, &[]);
    fill(&cluster, 0, 10);
    cluster.nodes[0].kill();
    cluster.start_with(&["--require-data"]);
    let data = cluster.data(0);
    let volume = cluster.data(0).with_extension("volume");
    let assert_refused = || {
        let mut node = cluster.process(0);
        assert_eq!(node.wait().code(), Some(1));
        assert!(node.log().contains("holds no member's data"), "{}", node.log());
    };
    fs::rename(&data, &volume).unwrap();
    assert_refused();
    // Both calls fail if the node has created anything.
    fs::create_dir(&data).unwrap();
    assert_refused();
    fs::rename(&volume, &data).unwrap();
    cluster.nodes[0] = cluster.process(0);
    assert_eq!(wait_until_ready(&mut cluster.nodes[0]), "n1");
    assert_filled(&mut cluster.connect(0), 10);
}

#[test]
fn nodes_sharing_a_working_directory_find_their_data_in_any_order() {
    let cwd = tempfile::tempdir().unwrap();
    let first = consecutive_ports(3);
    let ports = [first, first + 1, first + 2];
    let start = |port: u16| {
        let mut command = serve(port);
        command.current_dir(cwd.path());
        Process::run(&format!("node at {port}"), command)
    };
    let mut nodes = ports.map(start);
    for (node, port) in nodes.iter_mut().zip(ports) {
        wait_until_ready(node);
        let () = connect(local(port)).set("port", port).unwrap();
    }
    let mut duplicate = start(first);
    assert_eq!(duplicate.wait().code(), Some(1));
    drop(nodes);
    let shared = cwd.path().join("orrery-data");
    let has_own =
        |port: &u16| cwd.path().join(format!("orrery-data-127.0.0.1-{}", port + 10_000)).exists();
    let mut order = ports;
    order.sort_by_key(|port| !has_own(port));
    assert_eq!(order.map(|port| has_own(&port)), [true, true, false]);

    // The previous release writes no address file. The directory's member starts last. A new node could be any of the
    // stopped ones at another address, so it does not start.
    fs::remove_file(shared.join("member-0001/address")).unwrap();
    let newcomer = consecutive_ports(1);
    assert_eq!(start(newcomer).wait().code(), Some(1));
    for port in order {
        let mut node = start(port);
        wait_until_ready(&mut node);
        assert_eq!(connect(local(port)).get::<_, u16>("port").unwrap(), port);
    }
    assert_eq!(fs::read_dir(cwd.path()).unwrap().count(), 3);
}

#[test]
fn restart_at_another_peer_address_does_not_start_empty() {
    let working = tempfile::tempdir().unwrap();
    let start = |port, flags: &[&str]| {
        let mut command = serve(port);
        command.args(flags).current_dir(&working);
        Process::run("node", command)
    };
    let port = consecutive_ports(2);
    let mut node = start(port, &[]);
    wait_until_ready(&mut node);
    let () = connect(local(port)).set("order", "paid").unwrap();
    node.kill();

    let mut moved = start(port + 1, &[]);
    assert_eq!(moved.wait().code(), Some(1));
    moved.logs("add --data orrery-data");

    let mut moved = start(port + 1, &["--data", "orrery-data"]);
    wait_until_ready(&mut moved);
    assert_eq!(connect(local(port + 1)).get::<_, String>("order").unwrap(), "paid");
}
