//! Session tests, on in-memory streams.
//!
//! A node's timers run only once a test spawns them, so until then a request that needs a peer stays in flight.

use std::task::{Context, Waker};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::*;
use crate::{
    core::{
        env::Request,
        message::{Body, KeyAnswer, KeyRequest, Message},
        record::{Record, Version},
        time::{Micros, Timestamp},
        types::{Key, NodeId, Slot, Value},
    },
    node::config::NodeConfig,
    resp::{codec::reply, command::client::Filter},
    server::{
        host::timers::Timers,
        lifecycle::socketless::{self, connect},
        session::guarantees::MAX_TRACKED_KEYS,
    },
};

/// Starts a node whose two peers never respond. Its quorum reads fail with TIMEOUT once its timers run.
fn isolated_node() -> (Arc<Server>, Arc<Timers>) {
    first_of(3, 3)
}

/// Starts the first node of a cluster, with a request timeout of one millisecond. The other nodes never respond.
fn first_of(nodes: u16, replication: usize) -> (Arc<Server>, Arc<Timers>) {
    let request_timeout = Micros::from_millis(1);
    let config = NodeConfig { request_timeout, ..NodeConfig::default() };
    socketless::first_of(nodes, replication, config).unwrap()
}

fn session_at(server: &Server) -> Session {
    Session::new(server.process.clone(), Admission::Client)
}

/// Lets the sessions' tasks run.
async fn yield_times(count: usize) {
    for _ in 0..count {
        tokio::task::yield_now().await;
    }
}

/// Returns whether CLIENT LIST would show any connection.
fn has_connections(server: &Server) -> bool {
    let process = &server.process;
    !process.connections.matching(&Filter::default(), process.client_address).is_empty()
}

#[tokio::test]
async fn half_closed_client_gets_in_flight_replies() {
    // In the second case, a command is still blocked by another when the input ends.
    for (sent, expected) in [
        ("GET a\r\nSELECT 0\r\n", vec!["-TIME", "+OK"]),
        ("GET a\r\nSET a b\r\nSELECT 0\r\n", vec!["-TIME", "-UNAV", "+OK"]),
    ] {
        let (server, timers) = isolated_node();
        let mut client = connect(&server);
        client.write_all(sent.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();

        // Let the session read all input before the node's timers start.
        tokio::task::yield_now().await;
        tokio::spawn(timers.run(server.node.clone()));

        let mut replies = String::new();
        client.read_to_string(&mut replies).await.unwrap();
        let kinds: Vec<&str> = replies.lines().map(|line| line.get(..5).unwrap_or(line)).collect();
        assert_eq!(kinds, expected);
    }
}

#[tokio::test]
async fn draining_server_completes_in_flight_commands_only() {
    let (server, timers) = isolated_node();
    let mut client = connect(&server);
    client.write_all(b"GET a\r\n").await.unwrap();
    tokio::task::yield_now().await;

    server.node.ports().sessions().drain();
    tokio::task::yield_now().await;
    client.write_all(b"PING\r\n").await.unwrap();
    tokio::spawn(timers.run(server.node.clone()));

    let mut replies = String::new();
    client.read_to_string(&mut replies).await.unwrap();
    assert!(replies.starts_with("-TIMEOUT "), "{replies}");
    assert_eq!(replies.lines().count(), 1, "{replies}");
}

#[tokio::test]
async fn client_deadline_replies_timeout_early_and_once() {
    let (server, timers) = isolated_node();
    let mut client = connect(&server);

    // The node's timers do not run, so only the client deadline can cause a timeout.
    client.write_all(b"CLIENT DEADLINE 20\r\nGET a\r\nUNLINK b\r\nSELECT 0\r\n").await.unwrap();
    let mut lines = BufReader::new(&mut client).lines();
    let mut next = async || lines.next_line().await.unwrap().unwrap();
    assert_eq!(next().await, "+OK");
    assert!(next().await.starts_with("-TIMEOUT "));
    assert!(next().await.starts_with("-TIMEOUT "));
    assert_eq!(next().await, "+OK");

    // Now the node's late replies arrive, along with the reply to a command without a deadline.
    client.write_all(b"CLIENT DEADLINE 0\r\nGET b\r\nSELECT 0\r\n").await.unwrap();
    client.shutdown().await.unwrap();
    tokio::task::yield_now().await;
    tokio::spawn(timers.run(server.node.clone()));

    let mut replies = String::new();
    client.read_to_string(&mut replies).await.unwrap();
    let kinds: Vec<&str> = replies.lines().map(|line| &line[..3]).collect();
    assert_eq!(kinds, ["+OK", "-TI", "+OK"]);
}

#[tokio::test]
async fn killed_client_gets_in_flight_replies() {
    let (server, timers) = isolated_node();
    let mut killed = connect(&server);
    let mut killer = connect(&server);
    killed.write_all(b"CLIENT SETNAME slow\r\nGET a\r\n").await.unwrap();
    tokio::task::yield_now().await;

    let kill = b"CLIENT LIST ID 1\r\nCLIENT KILL ID 2\r\nCLIENT KILL ID 1\r\nCLIENT LIST ID 2\r\n";
    killer.write_all(kill).await.unwrap();
    tokio::task::yield_now().await;
    tokio::spawn(timers.run(server.node.clone()));

    let mut replies = String::new();
    killed.read_to_string(&mut replies).await.unwrap();
    assert!(replies.starts_with("+OK\r\n-TIMEOUT "), "{replies}");
    assert_eq!(replies.lines().count(), 2, "{replies}");

    killer.shutdown().await.unwrap();
    let mut replies = String::new();
    killer.read_to_string(&mut replies).await.unwrap();
    let lines: Vec<&str> = replies.lines().collect();
    assert!(lines[1].starts_with("id=1 "), "{replies}");
    assert!(lines[1].contains(" name=slow "), "{replies}");
    assert!(lines[1].contains(" cmd=get "), "{replies}");

    // By default, CLIENT KILL skips the calling connection.
    assert_eq!(lines[3..5], [":0", ":1"]);
    assert!(lines[6].starts_with("id=2 "), "{replies}");
    assert!(lines[6].contains(" cmd=client|"), "{replies}");

    drop((killed, killer));
    yield_times(1_000).await;
    assert!(!has_connections(&server), "closed connections are unlisted");
}

/// Further commands must not extend the grace period.
#[tokio::test]
async fn killed_client_that_keeps_sending_is_disconnected() {
    let (server, _) = first_of(1, 1);
    let mut killed = connect(&server);
    let mut killer = connect(&server);

    // More replies than the buffers can hold.
    killed.write_all("PING\r\n".repeat(100_000).as_bytes()).await.unwrap();
    killer.write_all(b"CLIENT KILL ID 1\r\n").await.unwrap();

    let sends = async {
        while killed.write_all(b"PING\r\n").await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(std::time::Duration::from_secs(10), sends).await.is_ok());
}

#[tokio::test]
async fn replies_behind_slow_command_are_bounded_and_complete() {
    const MANY: usize = 5_000;
    let (server, timers) = isolated_node();
    let mut session = session_at(&server);
    session.input.extend_from_slice(b"GET a\r\n");
    for _ in 0..MANY {
        session.input.extend_from_slice(b"INFO\r\n");
    }

    let stop = (0..MANY).map(|_| session.work()).find(|stop| *stop != Stop::Yield);
    assert_eq!(stop, Some(Stop::NeedsReplies));
    let held = session.pipeline.held_bytes();
    assert!(held < 2 * MAX_OUTPUT, "{held} bytes");
    assert!(session.pipeline.len() <= MAX_IN_FLIGHT);

    let mut client = connect(&server);
    client.write_all(b"GET a\r\n").await.unwrap();
    client.write_all(&b"SELECT 0\r\n".repeat(MANY)).await.unwrap();
    client.shutdown().await.unwrap();
    tokio::spawn(timers.run(server.node.clone()));

    let mut replies = String::new();
    client.read_to_string(&mut replies).await.unwrap();
    assert!(replies.starts_with("-TIMEOUT "));
    assert_eq!(replies.matches("+OK").count(), MANY);
}

/// Sends commands to a single-node cluster, and returns the first `expected` bytes of the replies.
async fn read_replies(sent: &[u8], expected: usize) -> Vec<u8> {
    let (server, _) = first_of(1, 1);
    let (mut reader, mut writer) = tokio::io::split(connect(&server));
    let mut found = vec![0; expected];

    let both = async {
        tokio::try_join!(writer.write_all(sent), reader.read_exact(&mut found)).unwrap();
    };
    // The timeout is generous, because test machines are shared.
    tokio::time::timeout(std::time::Duration::from_secs(60), both).await.unwrap();
    found
}

/// When all replies are ready at once, no event wakes the session, which must still send the rest of a large reply.
#[tokio::test]
async fn large_local_mget_reply_is_sent_completely() {
    let value = "v".repeat(200);
    let keys: Vec<String> = (0..4_000).map(|key| format!("k{key}")).collect();

    let mut sent = Vec::new();
    let mut expected = b"+OK\r\n".to_vec();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
    reply::command(&mut sent, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>());

    for _ in 0..3 {
        let words = ["MGET"].into_iter().chain(keys.iter().map(String::as_str));
        reply::command(&mut sent, &words.collect::<Vec<_>>());
        reply::array(&mut expected, keys.len());
        for _ in &keys {
            reply::bulk(&mut expected, value.as_bytes());
        }
    }

    assert!(read_replies(&sent, expected.len()).await == expected);
}

#[tokio::test]
async fn replies_beyond_output_limit_are_all_sent() {
    const MANY: usize = MAX_IN_FLIGHT - 1;
    let value = "\u{1f642}".repeat(200);

    let mut sent = Vec::new();
    let mut expected = b"+OK\r\n".to_vec();
    reply::command(&mut sent, &["SET", "k", &value]);
    sent.extend_from_slice(&b"GET k\r\n".repeat(MANY));
    for _ in 0..MANY {
        reply::bulk(&mut expected, value.as_bytes());
    }

    assert!(expected.len() > MAX_OUTPUT);
    assert!(read_replies(&sent, expected.len()).await == expected);
}

/// redis-py sends an entire pipeline before it reads, so a node that stopped reading would deadlock with it.
#[tokio::test]
async fn client_may_send_entire_pipeline_before_reading() {
    const MANY: usize = 30_000;
    let (server, _) = first_of(1, 1);
    let mut client = connect(&server);

    let value = "v".repeat(200);
    client.write_all(format!("SET k {value}\r\n").as_bytes()).await.unwrap();
    let sent = client.write_all(&b"GET k\r\n".repeat(MANY)).await;
    sent.unwrap();

    let mut expected = Vec::new();
    reply::bulk(&mut expected, value.as_bytes());
    let mut found = vec![0; "+OK\r\n".len() + MANY * expected.len()];
    client.read_exact(&mut found).await.unwrap();
    assert!(found.ends_with(&expected));

    let (held, _) = server.process.memory.held();
    assert!(held < MANY * 8 + 8 * MAX_OUTPUT);
}

#[tokio::test]
async fn input_received_during_blocked_write_is_executed() {
    let (server, _) = first_of(1, 1);
    let mut client = connect(&server);
    let value = "v".repeat(200);
    client.write_all(format!("SET k {value}\r\n").as_bytes()).await.unwrap();

    // More output than the stream buffers, but less than the session's output limit.
    client.write_all(&b"GET k\r\n".repeat(1_000)).await.unwrap();
    yield_times(100).await;

    client.write_all(b"PING\r\n").await.unwrap();
    yield_times(100).await;

    let get_reply_len = "$200\r\n".len() + value.len() + "\r\n".len();
    let mut replies = vec![0; "+OK\r\n".len() + 1_000 * get_reply_len + "+PONG\r\n".len()];
    let all = client.read_exact(&mut replies);
    tokio::time::timeout(std::time::Duration::from_secs(60), all).await.unwrap().unwrap();
    assert!(replies.ends_with(b"+PONG\r\n"));
}

#[tokio::test]
async fn large_value_lowers_requests_in_flight() {
    let limits = Limits::MAX;
    let (server, _) =
        socketless::first_of(3, 3, NodeConfig { limits, ..NodeConfig::default() }).unwrap();
    let mut session = session_at(&server);
    assert_eq!(session.max_in_flight(), MAX_IN_FLIGHT, "the limit alone costs nothing");

    server.largest_value.observe(limits.value);
    session.input.extend_from_slice(b"MGET a b c d e f g h i j k l\r\n");
    session.work();
    assert_eq!(session.max_in_flight(), MAX_IN_FLIGHT_BYTES / limits.value);
    assert!((2..=session.max_in_flight()).contains(&session.pipeline.in_flight()));
}

#[tokio::test]
async fn requests_in_flight_share_one_budget() {
    let config = NodeConfig { limits: Limits::MAX, ..NodeConfig::default() };
    let (server, _) = socketless::first_of(3, 3, config).unwrap();
    server.largest_value.observe(Limits::MAX.value);
    let (_, max_client_memory) = server.process.memory.held();
    // Requests in flight may carry a sixteenth of the client memory.
    let budget = max_client_memory / 16 / Limits::MAX.value;

    // The second round finds the budget that the first has released.
    for input in ["GET a\r\n".repeat(12), "MGET a b c d e f g h\r\n".into()] {
        let sessions = [(); 3].map(|()| {
            let mut session = session_at(&server);
            session.input.extend_from_slice(input.as_bytes());
            session.measured_work();
            session
        });
        // The first session takes the entire budget, but one request is always allowed.
        assert_eq!(sessions.each_ref().map(|it| it.pipeline.in_flight()), [budget, 1, 1]);
    }
}

/// Starts a node whose peers never respond, with the clock-skew guard disabled.
fn without_skew_guard() -> Arc<Server> {
    let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
    let (server, _) = socketless::first_of(3, 3, config).unwrap();
    server
}

/// Otherwise the first write could be reissued, and supersede the second.
#[tokio::test]
async fn majority_writes_of_one_key_are_serialized() {
    for level in ["quorum", "all", "linearizable"] {
        let mut session = session_at(&without_skew_guard());
        replies(&mut session, &format!("CONSISTENCY WRITE {level}\r\n"));
        replies(&mut session, "SET a 1\r\nSET a 2\r\n");
        assert_eq!(session.pipeline.in_flight(), 1, "{level}");

        let mut session = session_at(&without_skew_guard());
        replies(&mut session, &format!("CONSISTENCY WRITE {level}\r\n"));
        replies(&mut session, "MSET a 1 b 1 a 2\r\n");
        assert_eq!(session.pipeline.in_flight(), 2, "{level}");
    }
}

/// Otherwise the tombstone writes could exceed the in-flight limit, and hang the session.
#[tokio::test]
async fn pending_tombstones_count_toward_in_flight_limit() {
    let mut session = session_at(&without_skew_guard());
    let mut del = |from: usize| {
        let keys = (from..from + 200).map(|key| format!(" k{key}")).collect::<String>();
        replies(&mut session, &format!("UNLINK{keys}\r\n"));
        session.pipeline.in_flight()
    };

    // Each key counts as a read and a write, so two commands exceed the limit of 512.
    assert_eq!([del(0), del(200), del(400), del(600)], [200, 400, 400, 400]);
}

/// A late reply must not be mistaken for one from an older ring.
#[tokio::test]
async fn session_reads_succeed_beyond_tracked_key_limit() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    replies(&mut session, "CONSISTENCY READ session\r\n");

    for part in 0..4 {
        let keys = part * 400..(part + 1) * 400;
        let sets = keys.clone().map(|key| format!("SET k{key} v\r\n")).collect::<String>();
        assert_eq!(replies(&mut session, &sets), "+OK\r\n".repeat(400));
    }

    for key in 0..1_600 {
        let got = replies(&mut session, &format!("GET k{key}\r\n"));
        assert_eq!(got, "$1\r\nv\r\n", "k{key}");
    }
}

/// Later commands must not wait for the node's own timeout.
#[tokio::test]
async fn commands_do_not_wait_for_earlier_ones_that_timed_out() {
    let server = without_skew_guard();
    let mut client = connect(&server);
    let sent = b"CLIENT DEADLINE 20\r\nSET a 1\r\nGET a\r\nSET a 2\r\nSELECT 0\r\n";
    client.write_all(sent).await.unwrap();

    // The node's timers do not run.
    let mut lines = BufReader::new(&mut client).lines();
    for expected in ["+OK", "-TIMEOUT ", "-TIMEOUT ", "-TIMEOUT ", "+OK"] {
        let line = lines.next_line().await.unwrap().unwrap();
        assert!(line.starts_with(expected), "{line}");
    }
}

/// Otherwise the write could supersede one that the client has since made through another node.
#[tokio::test]
async fn blocked_write_is_dropped_when_client_disconnects() {
    let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
    let (server, timers) = socketless::first_of(3, 3, config).unwrap();
    let mut client = connect(&server);
    client.write_all(b"CONSISTENCY WRITE quorum\r\nSET a 1\r\nSET a 2\r\n").await.unwrap();
    yield_times(10).await;

    drop(client);
    tokio::spawn(timers.run(server.node.clone()));
    while has_connections(&server) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }

    let stored = server.node.inspect_key(&Key::trusted("a"), |shard| shard.record("a"));
    assert_eq!(stored.and_then(|record| record.value), Some(Value::trusted("1")));
}

/// Sends commands in one piece, and returns the replies that are ready.
fn replies(session: &mut Session, sent: &str) -> String {
    session.input.extend_from_slice(sent.as_bytes());
    session.work();
    let mut replies = std::mem::take(&mut session.output);

    // A blocked or parked command starts only in the turn after the reply that it waited for.
    if session.blocked.is_some() && !replies.is_empty() {
        session.work();
        replies.append(&mut session.output);
    }
    while session.pipeline.has_parked() && session.pipeline.in_flight() == 0 {
        session.work();
        replies.append(&mut session.output);
    }
    String::from_utf8(replies).unwrap()
}

#[test]
fn commands_after_delete_wait_for_its_tombstones() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let sent = "SET a 1\r\nDEL a b\r\nGET a\r\nSET a 2\r\nGET a\r\n";
    assert_eq!(replies(&mut session, sent), "+OK\r\n:1\r\n$-1\r\n+OK\r\n$1\r\n2\r\n");
}

#[test]
fn client_reply_off_and_skip_suppress_replies() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    for (sent, expected) in [
        ("CLIENT REPLY SKIP\r\nPING\r\nPING\r\n", "+PONG\r\n"),
        ("CLIENT REPLY OFF\r\nSET a 1\r\nGET a\r\nNOPE\r\nDEL b\r\nMGET a b\r\n", ""),
        ("CLIENT REPLY ON\r\nGET a\r\n", "+OK\r\n$1\r\n1\r\n"),
        ("CLIENT REPLY OFF\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\n", ""),
        ("RESET\r\nPING\r\n", "+RESET\r\n+PONG\r\n"),
        ("CLIENT REPLY SKIP\r\nRESET\r\nPING\r\n", "+PONG\r\n"),
    ] {
        assert_eq!(replies(&mut session, sent), expected, "{sent}");
        assert_eq!(session.pipeline.held_bytes(), 0);
    }
}

/// If the error were suppressed, the client would match every later reply to the wrong command.
#[test]
fn reply_skip_covers_one_command_even_if_oversized() {
    let (server, _) = first_of(1, 1);
    let large = format!("*2\r\n$3\r\nGET\r\n$1048577\r\n{}\r\n", "k".repeat(1_048_577));
    let refused = |output: &str| output.starts_with("-ERR ") && output.ends_with("\r\n+PONG\r\n");

    let sent = format!("CLIENT REPLY SKIP\r\nSET a 1\r\n{large}PING\r\n");
    assert!(refused(&replies(&mut session_at(&server), &sent)));

    let skipped = format!("CLIENT REPLY SKIP\r\n{large}PING\r\n");
    assert_eq!(replies(&mut session_at(&server), &skipped), "+PONG\r\n");
    assert!(refused(&replies(&mut session_at(&server), &format!("{large}PING\r\n"))));
}

#[test]
fn hello_validates_all_options() {
    let (server, _) = first_of(1, 1);
    for (options, prefix) in [
        ("SETNAME app AUTH nobody secret", "-WRONGPASS "),
        ("SETNAME app AUTH default", "-ERR Syntax error in HELLO option 'AUTH'"),
        ("SETNAME app NOTHING", "-ERR Syntax error in HELLO option 'NOTHING'"),
        ("SETNAME", "-ERR Syntax error in HELLO option 'SETNAME'"),
        ("SETNAME one SETNAME two", "*14"),
    ] {
        let output = replies(&mut session_at(&server), &format!("HELLO 2 {options}\r\n"));
        assert!(output.starts_with(prefix), "{options}: {output}");
    }
}

/// Each name can produce a long reply, and a command can hold a million names.
#[test]
fn command_info_and_docs_limit_their_arguments() {
    let (server, _) = first_of(1, 1);
    for about in ["INFO", "DOCS"] {
        let names = "get ".repeat(5_000);
        let output = replies(&mut session_at(&server), &format!("COMMAND {about} {names}\r\n"));
        assert!(output.starts_with("-ERR wrong number of arguments"), "{}", output.len());
    }
}

#[test]
fn wait_reports_weakest_write_level() {
    let (server, _) = first_of(3, 3);
    let mut session = session_at(&server);
    for (sent, expected) in [
        ("WAIT 0 0\r\n", ":1\r\n"),
        ("CONSISTENCY WRITE one\r\nSET a 1\r\nCONSISTENCY WRITE all\r\nWAIT 0 0\r\n", ":0\r\n"),
    ] {
        assert!(replies(&mut session, sent).ends_with(expected), "{sent}");
    }
}

#[tokio::test]
async fn wait_counts_only_commands_that_may_write() {
    let (server, _) = first_of(3, 3);
    for (command, replicas) in [("WATCH a", 2), ("EVAL_RO return 1 a", 2), ("EVAL return 1 a", 1)] {
        // No peer responds, so the command ends by its deadline.
        let sent =
            format!("CONSISTENCY WRITE all\r\nCLIENT DEADLINE 1\r\n{command}\r\nWAIT 0 0\r\n");
        let (output, _) = turns(&mut session_at(&server), &sent);
        assert!(output.contains("-TIMEOUT "), "{command}: {output}");
        assert!(output.ends_with(&format!(":{replicas}\r\n")), "{command}: {output}");
    }
}

#[test]
fn client_list_names_the_last_inline_command() {
    let (server, _) = first_of(1, 1);
    let mut listed = session_at(&server);
    for (sent, name) in [
        ("CLIENT ID\r\n", " cmd=client|id "),
        ("  \"echo\" a\r\n", " cmd=echo "),
        ("*1\r\n$4\r\nPING\r\n  TIME\r\n\r\n", " cmd=time "),
        ("TIME\r\n*1\r\n$4\r\nPING\r\n", " cmd=ping "),
        ("UNKNOWN\r\n", " cmd=NULL "),
    ] {
        replies(&mut listed, sent);
        let list = replies(&mut session_at(&server), "CLIENT LIST ID 1\r\n");
        assert!(list.contains(name), "{sent:?}: {list}");
    }
}

/// The error messages and the key's slot are those of redis-server 7.0.15.
#[test]
fn cluster_key_commands_match_redis() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    for (sent, expected) in [
        ("CLUSTER KEYSLOT foo\r\n", ":12182\r\n"),
        ("SET foo 1\r\nSET {foo}2 1\r\n", "+OK\r\n+OK\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 12182\r\n", ":2\r\n"),
        ("DEL foo\r\nCLUSTER COUNTKEYSINSLOT 12182\r\n", ":1\r\n:1\r\n"),
        ("CLUSTER GETKEYSINSLOT 12182 9\r\n", "*1\r\n$6\r\n{foo}2\r\n"),
        ("CLUSTER GETKEYSINSLOT 12182 0\r\n", "*0\r\n"),
        ("CLUSTER GETKEYSINSLOT 1 -1\r\n", "-ERR Invalid slot or number of keys\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 16384\r\n", "-ERR Invalid slot\r\n"),
        ("CLUSTER COUNT-FAILURE-REPORTS x\r\n", "-ERR Unknown node x\r\n"),
        ("READONLY\r\nASKING\r\nWAIT 1 0\r\n", "+OK\r\n+OK\r\n:0\r\n"),
    ] {
        assert_eq!(replies(&mut session, sent), expected, "{sent}");
    }
}

/// Sends commands, and runs the session until all of them are complete.
fn all_replies(session: &mut Session, sent: &str) -> String {
    let mut output = replies(session, sent);
    while !session.pipeline.is_empty() || !session.input.is_empty() {
        output += &replies(session, "");
    }
    output
}

#[test]
fn keys_and_flushall_cover_all_pages() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    // More keys than fit in one page of a slot.
    let many: String = (0..600).map(|n| format!("SET {{tag}}{n} 1\r\n")).collect();
    all_replies(&mut session, &many);

    for (sent, expected) in [
        ("SET a 1\r\nSET b 2\r\nDEL b\r\nKEYS [ab]\r\n", "+OK\r\n+OK\r\n:1\r\n*1\r\n$1\r\na\r\n"),
        ("KEYS nothing\r\nPING\r\n", "*0\r\n+PONG\r\n"),
        ("FLUSHALL NOW\r\n", "-ERR syntax error\r\n"),
        ("CLIENT REPLY SKIP\r\nFLUSHDB\r\nDBSIZE\r\n", ":0\r\n"),
        ("KEYS *\r\nFLUSHALL ASYNC\r\nGET a\r\n", "*0\r\n+OK\r\n$-1\r\n"),
    ] {
        if sent.starts_with("FLUSHALL") {
            let listed = all_replies(&mut session, "KEYS *\r\n");
            assert!(listed.starts_with("*601\r\n"), "{}", &listed[..20]);
        }
        assert_eq!(all_replies(&mut session, sent), expected, "{sent}");
        assert_eq!(session.pipeline.held_bytes(), 0);
    }
}

/// Returns the replies to pipelined commands, and the number of turns that they take.
fn turns(session: &mut Session, sent: &str) -> (String, usize) {
    session.input.extend_from_slice(sent.as_bytes());
    let mut replies = Vec::new();
    let mut turns = 0;
    while !session.pipeline.is_empty() || !session.input.is_empty() {
        session.work();
        replies.append(&mut session.output);
        turns += 1;
    }
    (String::from_utf8(replies).unwrap(), turns)
}

#[test]
fn pipeline_of_bulk_commands_runs_one_in_each_turn() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let (_, count) = turns(&mut session, &"PING\r\n".repeat(20));
    assert_eq!(count, 1);

    for command in ["SCAN 0", "RANDOMKEY", "DBSIZE", "CLIENT LIST", "RECORDS LIST 0 99 9"] {
        let (_, count) = turns(&mut session, &format!("{command}\r\n").repeat(20));
        assert_eq!(count, 20, "{command}");
    }
}

#[test]
fn listing_of_a_large_slot_reads_one_page_in_each_turn() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let (_, when_empty) = turns(&mut session, "KEYS *\r\n");

    // The last slot, so that its pages overlap with no other wave.
    let is_last = |tag: &u32| server.node.ring().slot_of(&tag.to_string()) == Slot(16_383);
    let tag = (0..).find(is_last).unwrap();
    turns(&mut session, &(0..2_560).map(|n| format!("SET {{{tag}}}{n} 1\r\n")).collect::<String>());

    let (reply, when_full) = turns(&mut session, "KEYS *\r\n");
    assert!(reply.starts_with("*2560\r\n"));
    // The slot has ten pages instead of one.
    assert_eq!(when_full, when_empty + 9);
}

#[test]
fn scan_that_continues_within_a_slot_lists_only_that_slot() {
    let (server, _) = isolated_node();
    let mut session = session_at(&server);
    replies(&mut session, "SCAN 1 COUNT 1000\r\n");
    assert_eq!(session.pipeline.in_flight(), 1);
}

#[test]
fn overlong_pattern_is_refused_before_any_request_is_sent() {
    let (server, _) = isolated_node();
    let mut session = session_at(&server);
    for command in ["SCAN 0 MATCH", "KEYS", "CONFIG GET", "COMMAND LIST FILTERBY PATTERN"] {
        let reply = replies(&mut session, &format!("{command} {}\r\n", "?".repeat(2_049)));
        assert!(reply.starts_with("-ERR "), "{command}: {reply}");
        assert!(reply.contains("2048"), "{command}: {reply}");
        assert_eq!(session.pipeline.in_flight(), 0);
    }
}

#[test]
fn killed_client_leaves_the_list_at_once_and_counts_once() {
    let (server, _) = first_of(1, 1);
    let _victim = session_at(&server);
    let mut killer = session_at(&server);
    let sent = "CLIENT KILL ID 1\r\nCLIENT LIST ID 1\r\nCLIENT KILL ID 1\r\n";
    let (output, _) = turns(&mut killer, sent);
    assert_eq!(output, ":1\r\n$0\r\n\r\n:0\r\n");
}

#[tokio::test]
async fn client_list_shows_buffers_and_omits_clients_that_quit() {
    let (server, _) = first_of(1, 1);
    let mut waiting = connect(&server);
    let mut gone = connect(&server);

    waiting.write_all(b"MULTI\r\nGET incomplete").await.unwrap();
    waiting.read_exact(&mut [0; 5]).await.unwrap();
    gone.write_all(b"QUIT\r\n").await.unwrap();
    gone.read_to_end(&mut Vec::new()).await.unwrap();

    let list = replies(&mut session_at(&server), "CLIENT LIST ID 1 2\r\n");
    for field in ["id=1 ", " flags=x ", " multi=0 ", " qbuf=14 ", " obl=0 "] {
        assert!(list.contains(field), "{field}: {list}");
        assert!(!list.contains("id=2 "), "{field}: {list}");
    }
}

/// Returns the level at which a SESSION read of `key` would run, and whether a version of the key is tracked.
fn session_read(session: &Session, key: &str) -> Option<(Level, bool)> {
    match session.versions.as_ref()?.read(Key::trusted(key)) {
        Request::Get { level, at_least, .. } => Some((level, at_least.is_some())),
        Request::Put { .. } | Request::Restore { .. } => unreachable!("expected a read"),
    }
}

#[test]
fn session_versions_last_until_level_change_or_reset() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    // `known` is whether a version of the key is tracked, or `None` if the read level is not SESSION.
    for (sent, known) in [
        ("SET a 1\r\n", None),
        ("SET a 1\r\nCONSISTENCY READ session\r\n", Some(false)),
        ("GET a\r\n", Some(true)),
        ("CONSISTENCY READ session WRITE one\r\n", Some(true)),
        ("CONSISTENCY READ one\r\n", None),
        ("CONSISTENCY READ session\r\n", Some(false)),
        ("MSET a 1 b 2\r\n", Some(true)),
        ("RESET\r\n", None),
        ("CONSISTENCY READ session\r\nDEL a\r\n", Some(true)),
    ] {
        replies(&mut session, sent);
        assert_eq!(session_read(&session, "a"), known.map(|known| (Level::Session, known)));
    }
}

#[test]
fn session_reads_untracked_keys_at_level_all() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    replies(&mut session, "CONSISTENCY READ session\r\n");
    for key in 0..=MAX_TRACKED_KEYS {
        replies(&mut session, &format!("SET k{key} {key}\r\n"));
    }

    assert_eq!(session_read(&session, "k0"), Some((Level::Session, true)));
    let last = format!("k{MAX_TRACKED_KEYS}");
    assert_eq!(session_read(&session, &last), Some((Level::All, false)));

    assert_eq!(replies(&mut session, &format!("GET {last}\r\n")), "$4\r\n1024\r\n");
    let named: Vec<_> = session.process.outcomes.named().collect();
    assert!(named.contains(&("session_reads_at_all", 1)), "{named:?}");
}

/// Returns a key that this node does not own, and its owner. Assumes a replication factor of 1.
fn remote_key(server: &Server) -> (String, NodeId) {
    let ring = server.node.ring();
    let owner_of = |key: &String| ring.owners(ring.slot_of(key)).all()[0];
    let mut keys = (0..).map(|n| format!("k{n}"));
    let key = keys.find(|key| owner_of(key) != server.node.id()).unwrap();
    let owner = owner_of(&key);
    (key, owner)
}

/// Answers the only in-flight read with a record of timestamp `time`, and returns the reply to the client.
fn found(session: &mut Session, time: u64) -> String {
    let server = session.server().unwrap();
    let node = &server.node;
    let (_, owner) = remote_key(&server);

    // Take the read from the queue of messages to the key's owner.
    let mut cx = Context::from_waker(Waker::noop());
    let mut messages = Vec::new();
    let _ = node.ports().directory().peers()[&owner].queue.poll_take(&mut cx, &mut messages);
    messages.retain(|message: &Message| {
        matches!(message.body, Body::KeyRequest(KeyRequest::Read { .. }))
    });
    let [Message { epoch, body: Body::KeyRequest(KeyRequest::Read { op, .. }) }] = messages[..]
    else {
        panic!("expected exactly one read: {messages:?}");
    };

    let version = Version { timestamp: Timestamp(time), node: owner };
    let record = Some(Record { version, value: Some(Value::trusted(&time.to_string())) });
    let found = KeyAnswer::Found { op, record, horizon: Timestamp::default() };

    let mut batch = node.batch();
    node.message(&mut batch, owner, Message { epoch, body: found.into() });
    node.run_and_flush(&mut batch);

    let _ = session.handle.as_ref().unwrap().replies.poll_take(&mut cx, &mut session.received);
    replies(session, "")
}

#[test]
fn session_reads_are_serialized_and_monotonic() {
    let (server, _) = first_of(3, 1);
    let (key, _) = remote_key(&server);
    let reads = format!("GET {key}\r\nGET {key}\r\n");
    let mut session = session_at(&server);

    replies(&mut session, &format!("CONSISTENCY READ session\r\n{reads}"));
    assert_eq!(session.pipeline.in_flight(), 1);
    let named: Vec<_> = session.process.outcomes.named().collect();
    assert!(named.contains(&("requests_passed_on", 1)), "{named:?}");

    assert_eq!(found(&mut session, 7), "$1\r\n7\r\n");
    assert_eq!(session.pipeline.in_flight(), 1);
    let answer = found(&mut session, 6);
    assert!(answer.starts_with("-STALE "), "{answer}");

    let (server, _) = first_of(3, 1);
    let mut session = session_at(&server);
    replies(&mut session, &format!("CONSISTENCY READ one\r\n{reads}"));
    assert_eq!(session.pipeline.in_flight(), 2, "other levels need not wait");
}

#[test]
fn consistency_waits_for_earlier_commands() {
    let (server, _) = isolated_node();
    let mut session = session_at(&server);
    replies(&mut session, "UNLINK a\r\nCONSISTENCY READ session WRITE one\r\n");
    // The UNLINK has yet to write its tombstone, and must use the level that applied when it started.
    let levels = (session.read_level, session.write_level);
    assert_eq!(levels, (Level::Linearizable, Level::Linearizable));
}

#[test]
fn linearizable_writes_of_one_key_are_serialized() {
    for (sent, in_flight) in
        [("SET a 1\r\nSET a 2\r\n", 1), ("MSET a 1 b 1 a 2\r\n", 2), ("SET a 1\r\nSET b 2\r\n", 2)]
    {
        let (server, _) = isolated_node();
        let mut session = session_at(&server);
        replies(&mut session, &format!("CONSISTENCY WRITE linearizable\r\n{sent}"));
        assert_eq!(session.pipeline.in_flight(), in_flight, "{sent}");
    }

    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let sent = "CONSISTENCY WRITE linearizable\r\nMSET a 1 b 1 a 2\r\nGET a\r\n";
    assert_eq!(replies(&mut session, sent), "+OK\r\n+OK\r\n$1\r\n2\r\n");
}

/// Ten thousand clients that each send a small SET must fit in the client memory budget.
#[tokio::test]
async fn small_commands_use_little_client_memory() {
    let (server, _) = first_of(1, 1);
    for size in [1, 40, 100, 200] {
        let mut client = connect(&server);
        let set = format!("SET k {}\r\n", "v".repeat(size));
        for _ in 0..5 {
            client.write_all(set.as_bytes()).await.unwrap();
            client.read_exact(&mut [0; 5]).await.unwrap();
        }

        tokio::task::yield_now().await;
        let (held, _) = server.process.memory.held();
        assert!((1..=16 * 1024).contains(&held), "{size}: {held}");
        drop(client);
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn idle_connection_shrinks_its_input_buffer() {
    let (server, _) = isolated_node();
    let mut session = session_at(&server);
    for read_size in [socket::SMALL_READ, socket::LARGE_READ] {
        session.input = BytesMut::with_capacity(1 << 20);
        session.input_capacity = 1 << 20;
        session.read_size = read_size;

        assert!(session.prepare_read(Stop::NeedsInput));
        assert!(session.input.capacity() <= socket::LARGE_READ, "{}", session.input.capacity());
    }
}

#[tokio::test]
async fn short_command_that_writes_a_large_value_takes_a_share_of_the_write_budget() {
    let config = NodeConfig { limits: Limits::MAX, ..NodeConfig::default() };
    let (server, _) = socketless::first_of(1, 1, config).unwrap();
    let mut session = session_at(&server);
    replies(&mut session, &format!("SET large {}\r\n", "x".repeat(5_000)));

    // Use up the budget, so that every command that needs a share must wait.
    let _budget =
        server.write_budget.try_acquire_many(server.write_budget.available_permits() as u32);

    for (command, must_wait) in [
        ("SETRANGE new 5000 x", true),
        ("APPEND large x", true),
        ("EXPIRE large 10", true),
        ("SETRANGE new 5 x", false),
        ("APPEND new x", false),
        ("STRLEN large", false),
    ] {
        let mut session = session_at(&server);
        replies(&mut session, &format!("{command}\r\n"));
        assert_eq!(session.throttle.due().is_some(), must_wait, "{command}");
    }

    let mut waiting = session_at(&server);
    replies(&mut waiting, "APPEND large x\r\n");
    replies(&mut session, "SET large small\r\n");
    waiting.work();
    assert_eq!(waiting.throttle.due(), None, "the command no longer needs a share");
}
