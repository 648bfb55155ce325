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
    cluster::{Cluster, ask, consecutive_ports, local, read_all, stream},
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
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("failed to fill the pipe: {error}"),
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
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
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
fn assert_survives_storm(port: u16) {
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

fn assert_clean_shutdown(mut node: Process) {
    node.signal(Signal::TERM);
    assert_eq!(node.wait().code(), Some(0));
}

/// Returns the number of log lines that a node reports as dropped.
fn dropped_lines(port: u16) -> u64 {
    let info = ask(&stream(local(port)), "INFO\r\n").remove(0);
    let line = info.lines().find_map(|line| line.strip_prefix("log_lines_dropped:"));
    line.expect("INFO has log_lines_dropped").parse().unwrap()
}

#[test]
fn log_on_a_full_disk_drops_and_counts_lines() {
    let (node, port) = node_with_errors_to(full_disk().into());
    assert_survives_storm(port);
    assert!(dropped_lines(port) > 0);
    assert_clean_shutdown(node);
}

#[test]
fn closed_log_pipe_drops_and_counts_lines() {
    let (node, port) = node_with_errors_to(closed_pipe().into());
    assert_survives_storm(port);
    assert!(dropped_lines(port) > 0);
    assert_clean_shutdown(node);
}

#[test]
fn blocked_log_pipe_delays_neither_requests_nor_shutdown() {
    let (reader, writer) = full_pipe();
    let (node, port) = node_with_errors_to(writer.into());
    assert_survives_storm(port);
    assert_clean_shutdown(node);
    drop(reader);
}

#[test]
fn buffered_log_lines_are_written_once_the_pipe_drains() {
    let (mut reader, writer) = full_pipe();
    let (node, port) = node_with_errors_to(writer.into());
    assert_survives_storm(port);
    let reading = thread::spawn(move || {
        let mut text = String::new();
        reader.read_to_string(&mut text).map(|_| text).unwrap()
    });
    // The reader runs until the node exits.
    assert_clean_shutdown(node);
    let text = reading.join().unwrap();
    assert!(text.contains("serving clients node="), "{text}");
    assert!(text.contains("draining client connections"), "{text}");
}

#[test]
fn serve_survives_a_full_closed_or_blocked_stdout() {
    let (reader, writer) = full_pipe();
    for output in [Stdio::from(full_disk()), closed_pipe().into(), writer.into()] {
        let port = consecutive_ports(1);
        let client = local(port).to_string();
        let peer = local(port + 10_000).to_string();
        let args = ["serve", "--client", &client, "--peer", &peer].map(String::from);
        let node = Process::start_with_output_to("a node without an output", &args, output);
        eventually("the node serves", || {
            let mut stream = TcpStream::connect(local(port)).ok()?;
            stream.write_all(b"SET a b\r\n").ok()?;
            let mut reply = [0; 5];
            stream.read_exact(&mut reply).ok()?;
            (&reply == b"+OK\r\n").then_some(())
        });
        assert_clean_shutdown(node);
    }
    drop(reader);
}

#[test]
fn dev_survives_a_full_closed_or_blocked_stdout() {
    let (reader, writer) = full_pipe();
    for output in [Stdio::from(full_disk()), closed_pipe().into(), writer.into()] {
        let port = consecutive_ports(2);
        let args = ["dev", "--nodes", "2", "--port", &port.to_string()].map(String::from);
        let mut dev = Process::start_with_output_to("dev", &args, output);
        eventually("the node serves", || {
            let mut stream = TcpStream::connect(local(port + 1)).ok()?;
            stream.write_all(b"SET a b\r\n").ok()?;
            let mut reply = [0; 5];
            stream.read_exact(&mut reply).ok()?;
            (&reply == b"+OK\r\n").then_some(())
        });
        // By the time `dev` handles signals, it has tried to print its addresses.
        dev.signal(Signal::INT);
        assert_eq!(dev.wait().code(), Some(0));
    }
    drop(reader);
}

#[test]
fn startup_error_is_printed_without_blocking_the_exit() {
    let (reader, writer) = full_pipe();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let port = consecutive_ports(1);
    let args = ["serve", "--client", &address, "--peer", &local(port + 10_000).to_string()];
    let (code, _, error) = orrery(&args);
    assert_eq!(code, Some(1));
    assert!(error.contains("error: cannot listen for clients at"), "{error}");
    let args = args.map(String::from);
    let mut node = Process::start_with_errors_to("a node without a port", &args, writer.into());
    assert_eq!(node.wait().code(), Some(1));
    drop(reader);
}

#[test]
fn repeated_cause_is_logged_once_per_second_with_a_count() {
    let cluster = Cluster::start(1, &[]);
    let started = Instant::now();
    let port = cluster.peer_address(0).port();
    storm_of_peers(port, 2_000);
    let is_close_line = |line: &&str| line.contains("closed peer connection");
    let event_count = |line: &str| -> u64 {
        let count = line.split("… and ").nth(1).and_then(|rest| rest.split(' ').next());
        count.map_or(1, |count| count.parse().expect("a number"))
    };
    let log = eventually("the log accounts for all connections", || {
        let log = cluster.nodes[0].log();
        let all: u64 = log.lines().filter(is_close_line).map(event_count).sum();
        (all == 2_000).then_some(log)
    });
    // One cause logs one line at once, and then one per second.
    let lines = log.lines().filter(is_close_line).count();
    let max_lines = started.elapsed().as_secs() + 2;
    assert!(lines as u64 <= max_lines, "{lines} lines within {max_lines} s:\n{log}");
}

#[test]
fn log_survives_filter_typos_and_escapes_control_characters() {
    let data = tempfile::tempdir().unwrap();
    let port = consecutive_ports(1);
    let mut command = Command::new(binary());
    command.env("ORRERY_LOG", "debgu").args(["serve", "--client", &local(port).to_string()]);
    command.args(["--peer", &local(port + 10_000).to_string()]);
    command.arg("--data").arg(data.path().join("a\nERROR \x1b[31m"));
    let mut again = Command::new(binary());
    again.args(command.get_args());
    let mut node = Process::run("first", command);
    node.logs("ignoring unknown level or target in ORRERY_LOG");
    assert!(node.line("ready ").is_some());
    assert_clean_shutdown(node);
    // A restart logs the path of its journal.
    let node = Process::run("again", again);
    node.logs(r"a\nERROR \u{1b}[31m");
    let (_, _, error) = orrery(&["check", "a\nERROR \x1b[31m"]);
    assert!(error.starts_with(r"error: a\nERROR \u{1b}[31m"), "{error:?}");
}
