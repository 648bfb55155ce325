//! The command line: its help, its exit codes, and `dev`.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
};

use redis::Commands as _;
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, connect, consecutive_ports, local},
    process::{Process, binary, eventually, failure_code, orrery},
    rings::{ask, fill, wait_until_ready},
};

#[test]
fn help_says_what_there_is() {
    let help: String = [
        &["--help"][..],
        &["serve", "--help"],
        &["dev", "--help"],
        &["get", "--help"],
        &["ring", "--help"],
        &["ring", "plan", "--help"],
        &["leave", "--help"],
        &["evict", "--help"],
        &["join", "--help"],
    ]
    .iter()
    .map(|args| {
        let (code, text, _) = orrery(args);
        assert_eq!(code, Some(0));
        format!("$ orrery {}\n{text}\n", args.join(" "))
    })
    .collect();
    insta::assert_snapshot!(help);
}

#[test]
fn ring_plan_reports_balance_and_data_movement() {
    let directory = tempfile::tempdir().unwrap();
    let plot = directory.path().join("plan.svg");
    let plot_name = plot.to_str().unwrap();
    let plan = ["ring", "plan", "--nodes", "3..5", "--replication", "3"];
    let (code, text, _) = orrery(&[&plan[..], &["--svg", plot_name]].concat());
    assert_eq!(code, Some(0));
    assert!(text.contains("R = 3"), "{text}");
    assert!(text.contains("max/mean"), "{text}");
    let curves = std::fs::read_to_string(&plot).unwrap().matches("<polyline").count();
    assert_eq!(curves, 4);
    let (code, json, _) = orrery(&[&plan[..], &["--json"]].concat());
    let rows: serde_json::Value = serde_json::from_str(&json).unwrap();
    let rows = rows.as_array().unwrap();
    assert_eq!((code, rows.len()), (Some(0), 3));
    assert_eq!((&rows[0]["max"], &rows[0]["moved"]), (&16_384.into(), &serde_json::Value::Null));
    for row in &rows[1..] {
        assert!(row["max_over_mean"].as_f64().unwrap() <= 1.05, "{row}");
        assert!(row["moved_over_fair"].as_f64().unwrap() <= 1.10, "{row}");
        assert!(row["random_max_over_mean"]["16"].as_f64().unwrap() > 1.05, "{row}");
    }
    for bad in ["5..3", "0..3", "3..101", "3"] {
        let (code, _, message) = orrery(&["ring", "plan", "--nodes", bad]);
        assert_eq!(code, Some(2));
        assert!(message.contains("from 1 to 100"), "{message}");
    }
    assert_eq!(orrery(&["ring", "plan", "--replication", "0"]).0, Some(2));
    assert_eq!(
        orrery(&["ring", "plan", "--svg", "/nowhere/plan.svg", "--nodes", "1..2"]).0,
        Some(1)
    );
}

#[test]
fn exit_codes_reflect_the_outcome() {
    let cluster = Cluster::start(1, &[]);
    let address = cluster.address(0).to_string();
    let run = |words: &[&str]| {
        let (code, out, _) = orrery(&[words, &["--connect", &address]].concat());
        (code, out.trim().to_string())
    };
    assert_eq!(run(&["put", "a", "b", "--level", "all"]), (Some(0), "OK".into()));
    assert_eq!(run(&["get", "a"]), (Some(0), "b".into()));
    let linearizable = ["put", "a", "b", "--level", "linearizable"];
    assert_eq!(run(&linearizable), (Some(0), "OK".into()));
    assert_eq!(run(&["get", "a", "--level", "session"]), (Some(0), "b".into()));
    assert_eq!(run(&["get", "a", "--json"]), (Some(0), r#"{"key":"a","value":"b"}"#.into()));
    assert_eq!(run(&["get", "none"]), (Some(1), String::new()));
    assert_eq!(run(&["del", "a"]), (Some(0), "deleted".into()));
    assert_eq!(run(&["del", "a"]), (Some(1), "absent".into()));
    assert_eq!(run(&["del", "a", "--json"]), (Some(1), r#"{"deleted":false,"key":"a"}"#.into()));
    assert_eq!(run(&["put", "", "", "--json"]), (Some(0), r#"{"key":"","written":true}"#.into()));
    assert_eq!(run(&["get", "", "--json"]), (Some(0), r#"{"key":"","value":""}"#.into()));
    assert_eq!(run(&["get", "none", "--json"]), (Some(1), r#"{"key":"none","value":null}"#.into()));
    let message = r#"{"error":"ERR the key has 51 characters, the limit is 50 (--max-key); nothing was done; `orrery limits` raises the limit"}"#;
    assert_eq!(run(&["get", &"k".repeat(51), "--json"]), (Some(4), message.into()));
    let (code, status) = run(&["status", "--json"]);
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(
        (code, &status["node"], &status["live_records"]),
        (Some(0), &"n1".into(), &1.into())
    );
    assert_eq!(orrery(&["get"]).0, Some(2));
    assert_eq!(orrery(&["get", "a", "--level", "two"]).0, Some(2));
    assert_eq!(orrery(&["serve", "--unknown"]).0, Some(2));
    let unreachable = local(consecutive_ports(1)).to_string();
    let (code, _, message) = orrery(&["get", "a", "--connect", &unreachable]);
    assert_eq!(code, Some(4));
    assert!(message.contains("is the node running?"), "{message}");
}

#[test]
fn peer_address_outside_the_initial_cluster_is_rejected() {
    let args = ["serve", "--peer", "127.0.0.1:1", "--initial-cluster", "127.0.0.1:2"];
    let (code, _, message) = orrery(&args);
    assert_eq!(code, Some(1));
    assert!(message.contains("--peer 127.0.0.1:1 is not one of --initial-cluster"), "{message}");
}

#[test]
fn wildcard_peer_address_and_self_join_are_rejected() {
    for any in ["0.0.0.0:1", "[::]:1"] {
        let (code, _, message) = orrery(&["serve", "--peer", any]);
        assert_eq!(code, Some(2));
        assert!(message.contains("add --advertise-peer HOST:PORT"), "{message}");
    }
    let (code, _, message) = orrery(&["serve", "--peer", "127.0.0.1:1", "--join", "127.0.0.1:1"]);
    assert_eq!(code, Some(1));
    assert!(message.contains("--join lists only this node's own address 127.0.0.1:1"), "{message}");
}

/// Starts a three-node cluster with `dev`. Returns the process and its first port.
fn start_dev() -> (Process, u16) {
    loop {
        let port = consecutive_ports(3);
        let args = ["dev", "--nodes", "3", "--port", &port.to_string()].map(String::from);
        let mut dev = Process::start("dev", &args);
        if dev.line("3 nodes").is_some() {
            return (dev, port);
        }
        // Another program took a port first, so retry.
        assert!(dev.log().contains("is in use"), "dev exited");
    }
}

fn wait_until_ports_close(first: u16) {
    for port in (first..first + 3).chain(first + 10_000..first + 10_003) {
        eventually("all nodes stop listening", || TcpStream::connect(local(port)).err());
    }
}

#[test]
fn dev_runs_a_cluster_and_ctrl_c_stops_all_nodes() {
    let (mut dev, port) = start_dev();
    for node in 0..3 {
        let line = format!("n{}  {}", node + 1, local(port + node));
        assert_eq!(dev.printed(&line), Some(line));
    }
    let () = connect(local(port)).set("a", "b").unwrap();
    assert_eq!(connect(local(port + 2)).get::<_, String>("a").unwrap(), "b");
    let (code, _, message) = orrery(&["dev", "--port", &port.to_string()]);
    assert_eq!(code, Some(1));
    assert!(message.contains(&format!("port {port} is in use")), "{message}");
    dev.signal(Signal::INT);
    assert_eq!(dev.wait().code(), Some(0));
    let last = dev.line("all nodes stopped");
    assert!(last.is_some(), "dev exited without its final message");
    wait_until_ports_close(port);
}

#[test]
fn dev_restarts_the_cluster_in_its_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let port = consecutive_ports(3).to_string();
    let start = |extra_args: &[&str]| {
        let args = [&["dev", "--port", &port, "--data", &data], extra_args].concat();
        let mut dev =
            Process::start("dev", &args.into_iter().map(String::from).collect::<Vec<_>>());
        assert!(dev.line("1 node, R = 3").is_some(), "{}", dev.log());
        dev
    };
    let stop = |mut dev: Process| {
        dev.signal(Signal::INT);
        assert_eq!(dev.wait().code(), Some(0));
    };
    let client = || connect(local(port.parse().unwrap()));
    let dev = start(&["--nodes", "1"]);
    let () = client().set("a", "b").unwrap();
    stop(dev);
    let (code, _, message) = orrery(&["dev", "--nodes", "3", "--port", &port, "--data", &data]);
    assert_eq!(code, Some(1));
    assert!(message.contains("holds a 1-node cluster, but --nodes is 3"), "{message}");
    for flags in [["--replication", "1"], ["--max-value", "999"]] {
        let (code, _, message) =
            orrery(&[&["dev", "--port", &port, "--data", &data], &flags[..]].concat());
        assert_eq!(code, Some(1));
        assert!(message.contains(&format!("{} is {}, but", flags[0], flags[1])), "{message}");
    }
    let dev = start(&[]);
    assert_eq!(client().get::<_, String>("a").unwrap(), "b");
    stop(dev);
    let other_port = consecutive_ports(1).to_string();
    let (code, _, message) = orrery(&["dev", "--port", &other_port, "--data", &data]);
    assert_eq!(code, Some(1));
    assert!(message.contains("start the cluster with its original --port"), "{message}");
}

#[test]
fn dev_replaces_a_node_whose_directory_was_removed() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().display().to_string();
    let port = consecutive_ports(3);
    let args = ["dev", "--port", &port.to_string(), "--data", &data].map(String::from);
    for last in ["n3", "n4"] {
        let mut dev = Process::start("dev", &args);
        assert!(dev.line("3 nodes, R = 3").is_some(), "{}", dev.log());
        assert!(dev.printed(&format!("{last}  {}", local(port + 2))).is_some());
        let () = connect(local(port)).set(last, "v").unwrap();
        assert_eq!(connect(local(port + 2)).get::<_, String>("n3").unwrap(), "v");
        dev.signal(Signal::INT);
        assert_eq!(dev.wait().code(), Some(0));
        std::fs::remove_dir_all(directory.path().join("n3")).unwrap();
    }
}

#[test]
fn killing_dev_leaves_no_orphan_nodes() {
    let (mut dev, port) = start_dev();
    dev.kill();
    wait_until_ports_close(port);
}

#[test]
fn status_watch_follows_membership_changes_and_exits_0_on_sigint() {
    let cluster = Cluster::start(5, &["--evict-after", "0"]);
    fill(&cluster, 0, 500);
    // Some slots have two of three replicas paused, so a majority commits the join but it cannot finish.
    cluster.nodes[3].signal(Signal::STOP);
    cluster.nodes[4].signal(Signal::STOP);
    let mut joiner = cluster.joiner(5, 0);
    assert_eq!(wait_until_ready(&mut joiner), "n6");
    let address = cluster.address(5).to_string();
    let args = ["status", "--watch", "--connect", &address].map(String::from);
    let mut watch = Process::start("watch", &args);
    let format_row = |name: &str, value: &str| format!("  {name:<28} {value}");
    let mut wait_for_row = |name: &str, value: &str| {
        watch.line(&format_row(name, value)).expect("the watch keeps running");
    };
    wait_for_row("state", "Joining");
    wait_for_row("ring", "joint");
    assert!(status_number(&address, "slots_to_pull") > 0);
    cluster.nodes[3].signal(Signal::CONT);
    cluster.nodes[4].signal(Signal::CONT);
    wait_for_row("ring", "final");
    wait_for_row("slots_to_pull", "0");
    wait_for_row("state", "Active");
    // One of the new replicas is paused, so its slots cannot be handed over yet.
    cluster.nodes[0].signal(Signal::STOP);
    ask(&cluster, 1, &["leave", "n6", "--no-wait"]);
    wait_for_row("state", "Leaving");
    eventually("slots to hand over", || {
        (status_number(&address, "slots_to_hand_over") > 0).then_some(())
    });
    watch.signal(Signal::INT);
    assert_eq!(watch.wait().code(), Some(0));
    cluster.nodes[0].signal(Signal::CONT);
    assert_eq!(joiner.wait().code(), Some(0));
}

/// Returns a numeric field of `orrery status`.
fn status_number(address: &str, name: &str) -> u64 {
    let (code, text, message) = orrery(&["status", "--json", "--connect", address]);
    assert_eq!(code, Some(0), "{message}");
    let status: serde_json::Value = serde_json::from_str(&text).unwrap();
    status[name].as_u64().expect("a number")
}

#[test]
fn status_watch_survives_a_down_node_and_exits_on_epipe() {
    let unreachable = local(consecutive_ports(1)).to_string();
    let args = ["status", "--watch", "--connect", &unreachable].map(String::from);
    let mut watch = Process::start("watch", &args);
    watch.logs("is the node running?");
    assert!(!watch.has_ended());
    watch.signal(Signal::INT);
    assert_eq!(watch.wait().code(), Some(0));
    let cluster = Cluster::start(1, &[]);
    let script =
        format!("'{}' status --watch --connect {}", binary().display(), cluster.address(0));
    let mut piped = Command::new("sh")
        .args(["-c", &format!("{script} | head -n 1")])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let ended = eventually("the pipeline exits", || piped.try_wait().unwrap());
    assert!(ended.success());
}

#[test]
fn status_watch_prints_a_short_summary() {
    let cluster = Cluster::start(3, &[]);
    let address = cluster.address(0).to_string();
    let args = ["status", "--watch", "--connect", &address].map(String::from);
    let mut watch = Process::start("watch", &args);
    eventually("two refreshes", || (watch.all_printed().len() >= 2 * 12).then_some(()));
    let lines = watch.all_printed();
    let is_first_row = |line: &&String| line.starts_with("  node ");
    let first = lines.iter().position(|line| is_first_row(&line)).expect("a first refresh");
    let refresh_lines =
        lines[first + 1..].iter().position(|line| is_first_row(&line)).expect("a second refresh");
    assert!(refresh_lines <= 20, "{refresh_lines} lines per refresh: {lines:#?}");
    assert!(lines[first..].iter().any(|line| line.starts_with("  peers ")), "{lines:#?}");
    watch.signal(Signal::INT);
    assert_eq!(watch.wait().code(), Some(0));
}

#[test]
fn negative_numbers_are_invalid_options_but_valid_keys() {
    for (args, expected) in [
        (&["serve", "--evict-after", "-1"][..], "from 1s to 1d, or 0"),
        (&["serve", "--shards", "-8"], "-8 is not in 1..=256"),
        (&["dev", "--nodes", "-3"], "-3 is not in 1..=100"),
        (&["ring", "--wait", "--timeout", "-5"], "from 1ms to 7d"),
        (&["get", "k", "--timeout", "-5"], "from 1ms to 1d"),
        (&["leave", "-4"], "ids are written n4 or 4"),
    ] {
        let (code, _, message) = orrery(args);
        assert_eq!(code, Some(2), "{args:?}: {message}");
        assert!(message.contains(expected), "{args:?}: {message}");
    }
    let cluster = Cluster::start(1, &[]);
    ask(&cluster, 0, &["put", "-1", "-2"]);
    assert_eq!(ask(&cluster, 0, &["get", "-1"]), "-2\n");
}

#[test]
fn error_replies_go_to_stderr_with_exit_code_1() {
    let peers = consecutive_ports(2);
    let client = consecutive_ports(1);
    let client = local(client).to_string();
    let peer = local(peers + 10_000).to_string();
    let absent = local(peers + 10_001).to_string();
    let list = format!("{peer},{absent}");
    let args = ["serve", "--client", &client, "--peer", &peer, "--initial-cluster", &list];
    let node = Process::start("lonely", &args.map(String::from));
    node.logs(&format!("waits for every node of --initial-cluster founders=\"{absent}\""));
    for command in [&["get", "a"][..], &["put", "a", "b"], &["del", "a"]] {
        let (code, out, message) = orrery(&[command, &["--connect", &client]].concat());
        assert_eq!(
            (code, out.as_str()),
            (Some(failure_code(command[0])), ""),
            "{command:?}: {message}"
        );
        assert!(message.starts_with("error: LOADING "), "{command:?}: {message}");
    }
}

#[test]
fn closed_stderr_does_not_cause_a_panic() {
    let unreachable = local(consecutive_ports(1)).to_string();
    let (unread, errors) = std::io::pipe().unwrap();
    drop(unread);
    let status = Command::new(binary())
        .args(["get", "a", "--connect", &unreachable])
        .stderr(errors)
        .status();
    assert_eq!(status.unwrap().code(), Some(4));
}

#[test]
fn invalid_arguments_are_rejected_with_the_expected_form() {
    let client_hint = "such as 127.0.0.1:7001";
    let peer_hint = "such as 10.0.0.1:17001";
    for (args, expected) in [
        (&["status", "--connect", ""][..], client_hint),
        (&["status", "--watch", "--connect", ""], client_hint),
        (&["ring", "--connect", "here"], client_hint),
        (&["leave", "--connect", "127.0.0.1:0"], client_hint),
        (&["get", "a", "--connect", "127.0.0.1:99999"], client_hint),
        (&["serve", "--client", ""], client_hint),
        (&["serve", "--client", ":0"], client_hint),
        (&["serve", "--client", "a\x07:0"], client_hint),
        (&["serve", "--advertise-client", "a\x1b[31m:7"], "expected a host and a port"),
        (&["serve", "--peer", ""], peer_hint),
        (&["serve", "--join", ""], peer_hint),
        (&["serve", "--join", "127.0.0.1:1,"], peer_hint),
        (&["serve", "--initial-cluster", ""], peer_hint),
    ] {
        let (code, _, message) = orrery(args);
        assert_eq!(code, Some(2), "{args:?}: {message}");
        assert!(message.contains(expected), "{args:?}: {message}");
    }
    for (args, expected) in [
        (&["evict", ""][..], "ids are written n4 or 4"),
        (&["leave", ""], "ids are written n4 or 4"),
        (&["leave", "n99999999999"], "ids are written n4 or 4"),
        (&["evict"], "<NODES>"),
        (&["get", "a", "--level", ""], "the levels are one, session"),
        (&["ring", "plan", "--nodes", ""], "from 1 to 100"),
        (&["ring", "plan", "--svg", ""], "--svg <FILE>"),
    ] {
        let (code, _, message) = orrery(args);
        assert_eq!(code, Some(2), "{args:?}: {message}");
        assert!(message.contains(expected), "{args:?}: {message}");
    }
    let (code, _, message) =
        orrery(&["ring", "plan", "--svg", "/nonexistent/x", "--nodes", "1..2"]);
    assert_eq!(code, Some(1));
    assert!(message.contains("cannot write /nonexistent/x"), "{message}");
    // A port that listens, but for peers.
    let cluster = Cluster::start(1, &[]);
    let peer = cluster.peer_address(0).to_string();
    for command in ["status", "ring", "leave"] {
        let (code, _, message) = orrery(&[command, "--connect", &peer]);
        assert_eq!(code, Some(1));
        assert!(
            message.contains("needs a node's client address, not its peer address"),
            "{message}"
        );
    }
}

#[test]
fn reply_timeout_has_an_option_that_its_error_names() {
    // The kernel accepts the connections, and nothing replies.
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mock.local_addr().unwrap().to_string();
    let url = format!("redis://{address}");
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().to_str().unwrap();

    for (command, given, named) in [
        (&["get", "k"][..], "--timeout", "--timeout"),
        (&["put", "k", "v"], "--timeout", "--timeout"),
        (&["del", "k"], "--timeout", "--timeout"),
        (&["status"], "--timeout", "--timeout"),
        (&["status"], "--reply-timeout", "--timeout"),
        (&["ring"], "--reply-timeout", "--reply-timeout"),
        (&["leave"], "--reply-timeout", "--reply-timeout"),
        (&["backup", backup], "--reply-timeout", "--reply-timeout"),
        (&["import", &url], "--reply-timeout", "--reply-timeout"),
    ] {
        let (code, _, message) =
            orrery(&[command, &["--connect", &address, given, "50ms"]].concat());
        assert_eq!(code, Some(failure_code(command[0])), "{command:?}: {message}");
        assert!(message.contains(&format!(" 0.05 s ({named})")), "{command:?}: {message}");
    }
}

#[test]
fn ring_wait_ends_at_its_timeout_if_the_node_is_silent() {
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mock.local_addr().unwrap().to_string();

    let timeouts = ["--timeout", "50ms", "--reply-timeout", "20s"];
    let (code, _, message) =
        orrery(&[&["ring", "--wait", "--connect", &address][..], &timeouts].concat());

    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains(" 1 s (--timeout)"), "{message}");
}

#[test]
fn command_that_is_suspended_and_resumed_still_gets_its_reply() {
    let mock = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mock.local_addr().unwrap().to_string();
    let mut get = Process::start("get", &["get", "k", "--connect", &address].map(String::from));
    let (mut stream, _) = mock.accept().unwrap();
    stream.read_exact(&mut [0; b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".len()]).unwrap();
    let stat = format!("/proc/{}/stat", get.id().as_raw_nonzero());
    let is_reading = || std::fs::read_to_string(&stat).unwrap().contains(") S ");
    eventually("a blocked read", || is_reading().then_some(()));
    get.signal(Signal::STOP);
    get.signal(Signal::CONT);
    stream.write_all(b"$1\r\nv\r\n").unwrap();
    assert_eq!(get.wait().code(), Some(0));
}

#[test]
fn large_value_passes_through_non_blocking_standard_streams() {
    let cluster = Cluster::start(1, &["--max-value", "1048576"]);
    let address = cluster.address(0).to_string();
    let value = vec![b'v'; 1 << 20];
    let (input, mut feed) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&input, true).unwrap();
    let put = ["put", "k", "--connect", &address];
    let mut put =
        Command::new(binary()).args(put).stdin(input).stdout(Stdio::null()).spawn().unwrap();
    feed.write_all(&value).unwrap();
    drop(feed);
    assert!(put.wait().unwrap().success());

    let (mut drain, output) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&output, true).unwrap();
    let get = ["get", "k", "--raw", "--connect", &address];
    let mut get = Command::new(binary()).args(get).stdout(output).spawn().unwrap();
    let mut read = Vec::new();
    drain.read_to_end(&mut read).unwrap();
    assert!(get.wait().unwrap().success(), "{} bytes", read.len());
    assert_eq!(read, value, "{} bytes", read.len());
}

#[test]
fn dev_passes_the_options_of_serve_to_its_nodes() {
    let port = consecutive_ports(1);
    let args = format!(
        "dev --nodes 1 --port {port} --workers 4 --allow-flush --non-atomic-multi --max-memory 2MiB"
    );
    let mut dev = Process::start("dev", &args.split(' ').map(String::from).collect::<Vec<_>>());
    assert!(dev.line("To add a node").unwrap().contains("--max-memory=2MiB"));
    let mut connection = redis::Client::open(("127.0.0.1", port)).unwrap();
    redis::pipe().atomic().set("a", 1).set("b", 2).exec(&mut connection).unwrap();
    assert_eq!(orrery(&["dev", "--in-memory", "--durability", "none"]).0, Some(2));
}
