//! Non-blocking logging: a node serves and shuts down normally even when its log cannot be written.

use std::{
    fs::{File, OpenOptions},
    io::{ErrorKind, PipeReader, PipeWriter, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use rustix::process::Signal;
use tests::{
    cluster::{Cluster, ask, local, ports_in_a_row, read_all, stream},
    process::{Process, binary, eventually, orrery},
};

/// Returns a full pipe. Writes block for as long as the reader is held but not read.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    let line = [b"nobody reads this".as_slice(), &[b'.'; 46], b"\n"].concat();
    loop {
        match writer.write(&line) {
            Ok(_) => {}
            Err(why) if why.kind() == ErrorKind::WouldBlock => break,
            Err(why) => panic!("failed to fill the pipe: {why}"),
        }
    }
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    (reader, writer)
}

fn full_disk() -> File {
    OpenOptions::new().write(true).open("/dev/full").unwrap()
}

fn closed_pipe() -> PipeWriter {
    std::io::pipe().unwrap().1
}

/// Starts a single node that logs to `errors`, and waits until it is ready.
fn node_with_errors_to(errors: Stdio) -> (Process, u16) {
    let port = ports_in_a_row(1);
    let (client, peer) = (local(port).to_string(), local(port + 10_000).to_string());
    let args = ["serve", "--client", &client, "--peer", &peer].map(String::from);
    let mut node = Process::start_with_errors_to("a node without a log", &args, errors);
    assert!(node.line("ready ").is_some(), "the node exited");
    (node, port)
}

/// Sends garbage to a peer port on `count` connections. Each must be closed, which a hung node would not do.
fn storm_of_peers(port: u16, count: usize) {
    for _ in 0..count {
        let mut peer = stream(local(port));
        let _ = peer.write_all(b"GET / HTTP/1.1\r\n\r\n");
        let _ = peer.shutdown(Shutdown::Write);
        read_all(&peer);
    }
}

/// Sends malformed RESP on `count` connections.
fn storm_of_clients(port: u16, count: usize) {
    for _ in 0..count {
        let mut client = stream(local(port));
        let _ = client.write_all(b"*-1\r\n*x\r\n");
        read_all(&client);
    }
}

/// Asserts that the node keeps serving through a storm of bad peers and clients.
fn lives(port: u16) {
    let client = stream(local(port));
    thread::scope(|scope| {
        scope.spawn(|| storm_of_peers(port + 10_000, 1_000));
        scope.spawn(|| storm_of_clients(port, 300));
        for number in 0..300 {
            let commands = format!("SET k{number} {number}\r\nGET k{number}\r\n");
            assert_eq!(ask(&client, &commands), ["+OK".to_string(), number.to_string()]);
        }
    });
    assert_eq!(ask(&client, "GET k7\r\n"), ["7"]);
}

fn ends(mut node: Process) {
    node.signal(Signal::TERM);
    assert_eq!(node.wait().code(), Some(0));
}

/// Returns the number of log lines that a node reports as dropped.
fn lost(port: u16) -> u64 {
    let info = ask(&stream(local(port)), "INFO\r\n").remove(0);
    let line = info.lines().find_map(|line| line.strip_prefix("log_lines_dropped:"));
    line.expect("INFO has log_lines_dropped").parse().unwrap()
}

#[test]
fn a_log_on_a_full_disk_ends_no_node_and_its_lines_are_counted() {
    let (node, port) = node_with_errors_to(full_disk().into());
    lives(port);
    assert!(lost(port) > 0);
    ends(node);
}

#[test]
fn a_log_that_somebody_closed_ends_no_node_and_its_lines_are_counted() {
    let (node, port) = node_with_errors_to(closed_pipe().into());
    lives(port);
    assert!(lost(port) > 0);
    ends(node);
}

#[test]
fn a_log_that_nobody_reads_holds_no_node_up_not_even_at_its_end() {
    let (reader, writer) = full_pipe();
    let (node, port) = node_with_errors_to(writer.into());
    lives(port);
    ends(node);
    drop(reader);
}

#[test]
fn what_waited_for_a_reader_is_there_when_one_comes() {
    let (mut reader, writer) = full_pipe();
    let (node, port) = node_with_errors_to(writer.into());
    lives(port);
    let reading = thread::spawn(move || {
        let mut text = String::new();
        reader.read_to_string(&mut text).map(|_| text).unwrap()
    });
    // The reader runs until the node exits.
    ends(node);
    let text = reading.join().unwrap();
    assert!(text.contains("serving clients node="), "{text}");
    assert!(text.contains("draining client connections"), "{text}");
}

#[test]
fn an_output_that_nobody_reads_or_that_is_full_ends_no_node() {
    let (reader, writer) = full_pipe();
    for output in [Stdio::from(full_disk()), closed_pipe().into(), writer.into()] {
        let port = ports_in_a_row(1);
        let mut node = Command::new(binary())
            .args(["serve", "--in-memory", "--client", &local(port).to_string()])
            .args(["--peer", &local(port + 10_000).to_string()])
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        eventually("the node serves", || {
            let mut stream = TcpStream::connect(local(port)).ok()?;
            stream.write_all(b"SET a b\r\n").ok()?;
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).ok()?;
            (&answer == b"+OK\r\n").then_some(())
        });
        let id = rustix::process::Pid::from_child(&node);
        rustix::process::kill_process(id, Signal::TERM).unwrap();
        let code = eventually("the process exits", || node.try_wait().unwrap()).code();
        assert_eq!(code, Some(0));
    }
    drop(reader);
}

#[test]
fn a_cluster_for_development_lives_on_when_nobody_reads_its_addresses() {
    let (reader, writer) = full_pipe();
    for output in [Stdio::from(full_disk()), closed_pipe().into(), writer.into()] {
        let port = ports_in_a_row(2);
        let mut dev = Command::new(binary())
            .args(["dev", "--nodes", "2", "--port", &port.to_string()])
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        eventually("the node serves", || {
            let mut stream = TcpStream::connect(local(port + 1)).ok()?;
            stream.write_all(b"SET a b\r\n").ok()?;
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).ok()?;
            (&answer == b"+OK\r\n").then_some(())
        });
        // By the time `dev` handles signals, it has tried to print its addresses.
        let id = rustix::process::Pid::from_child(&dev);
        rustix::process::kill_process(id, Signal::INT).unwrap();
        let code = eventually("the process exits", || dev.try_wait().unwrap()).code();
        assert_eq!(code, Some(0));
    }
    drop(reader);
}

#[test]
fn why_a_node_cannot_start_is_told_to_whoever_reads_and_holds_nobody_up() {
    let (reader, writer) = full_pipe();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = taken.local_addr().unwrap().to_string();
    let port = ports_in_a_row(1);
    let args = ["serve", "--client", &at, "--peer", &local(port + 10_000).to_string()];
    let (code, _, why) = orrery(&args);
    assert_eq!(code, Some(1));
    assert!(why.contains("error: cannot listen for clients at"), "{why}");
    let args = args.map(String::from);
    let mut node = Process::start_with_errors_to("a node without a port", &args, writer.into());
    assert_eq!(node.wait().code(), Some(1));
    drop(reader);
}

#[test]
fn each_cause_is_logged_once_a_second_with_a_count() {
    let cluster = Cluster::start(1, &[]);
    let (started, port) = (Instant::now(), cluster.peer_address(0).port());
    storm_of_peers(port, 2_000);
    let is_told = |line: &&str| line.contains("closed peer connection");
    let more = |line: &str| -> u64 {
        let count = line.split("… and ").nth(1).and_then(|rest| rest.split(' ').next());
        count.map_or(1, |count| count.parse().expect("a number"))
    };
    let log = eventually("the log accounts for all connections", || {
        let log = cluster.nodes[0].log();
        let all: u64 = log.lines().filter(is_told).map(more).sum();
        (all == 2_000).then_some(log)
    });
    // One cause logs one line at once, and then one per second.
    let lines = log.lines().filter(is_told).count();
    let most = started.elapsed().as_secs() + 2;
    assert!(lines as u64 <= most, "{lines} lines within {most} s:\n{log}");
}

#[test]
fn log_survives_filter_typos_and_escapes_control_characters() {
    let data = tempfile::tempdir().unwrap();
    let port = ports_in_a_row(1);
    let mut command = Command::new(binary());
    command.env("ORRERY_LOG", "debgu").args(["serve", "--client", &local(port).to_string()]);
    command.args(["--peer", &local(port + 10_000).to_string()]);
    command.arg("--data").arg(data.path().join("a\nERROR \x1b[31m"));
    let mut again = Command::new(binary());
    again.args(command.get_args());
    let mut node = Process::run("first", command);
    node.logs("ignoring unknown level or target in ORRERY_LOG");
    assert!(node.line("ready ").is_some());
    ends(node);
    // A restart logs the path of its journal.
    let node = Process::run("again", again);
    node.logs(r"a\nERROR \u{1b}[31m");
    let (_, _, why) = orrery(&["check", "a\nERROR \x1b[31m"]);
    assert!(why.starts_with(r"error: a\nERROR \u{1b}[31m"), "{why:?}");
}
