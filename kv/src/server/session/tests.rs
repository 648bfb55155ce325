//! Session tests, on in-memory streams.

use std::task::{Context, Waker};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::*;
use crate::{
    core::{
        message::{Body, KeyAnswer, KeyRequest, Message},
        record::{Record, Version},
        time::{Micros, Timestamp},
        types::{Key, NodeId, Value},
    },
    node::config::NodeConfig,
    resp::{codec::reply, command::client::Filter},
    server::{
        host::timers::Timers,
        lifecycle::socketless::{self, connect},
        session::guarantees::MOST_KEYS,
    },
};

/// Starts a node whose two peers never respond. Its quorum reads fail with TIMEOUT once its timers run.
fn lonely() -> (Arc<Server>, Arc<Timers>) {
    first_of(3, 3)
}

fn first_of(nodes: u16, replication: usize) -> (Arc<Server>, Arc<Timers>) {
    let request_timeout = Micros::from_millis(1);
    let config = NodeConfig { request_timeout, ..NodeConfig::default() };
    socketless::first_of(nodes, replication, config).unwrap()
}

fn session_at(server: &Server) -> Session {
    Session::new(server.door.clone(), Admission::Client)
}

#[tokio::test]
async fn a_client_that_sends_no_more_gets_the_answers_that_are_under_way() {
    // In the second case, a command is still blocked by another when the input ends.
    for (sent, expected) in [
        ("GET a\r\nSELECT 0\r\n", vec!["-TIME", "+OK"]),
        ("GET a\r\nSET a b\r\nSELECT 0\r\n", vec!["-TIME", "-CLOC", "+OK"]),
    ] {
        let (server, timers) = lonely();
        let mut client = connect(&server);
        client.write_all(sent.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        // Let the session read all input before the node's timers start.
        tokio::task::yield_now().await;
        tokio::spawn(timers.run(server.node.clone()));
        let mut answers = String::new();
        client.read_to_string(&mut answers).await.unwrap();
        let kinds: Vec<&str> = answers.lines().map(|line| line.get(..5).unwrap_or(line)).collect();
        assert_eq!(kinds, expected);
    }
}

#[tokio::test]
async fn a_server_that_ends_answers_what_is_under_way_and_takes_no_more() {
    let (server, timers) = lonely();
    let mut client = connect(&server);
    client.write_all(b"GET a\r\n").await.unwrap();
    tokio::task::yield_now().await;
    server.node.ports().sessions().drain();
    tokio::task::yield_now().await;
    client.write_all(b"PING\r\n").await.unwrap();
    tokio::spawn(timers.run(server.node.clone()));
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    assert!(answers.starts_with("-TIMEOUT ") && answers.lines().count() == 1, "{answers}");
}

#[tokio::test]
async fn who_is_in_a_hurry_hears_soon_that_nobody_answered_and_hears_it_once() {
    let (server, timers) = lonely();
    let mut client = connect(&server);
    // The node's timers do not run, so only the client deadline can cause a timeout.
    client.write_all(b"CLIENT DEADLINE 20\r\nGET a\r\nDEL b\r\nSELECT 0\r\n").await.unwrap();
    let mut lines = BufReader::new(&mut client).lines();
    let mut next = async || lines.next_line().await.unwrap().unwrap();
    assert_eq!(next().await, "+OK");
    assert!(next().await.starts_with("-TIMEOUT ") && next().await.starts_with("-TIMEOUT "));
    assert_eq!(next().await, "+OK");
    // Now the node's late replies arrive, along with the reply to a command without a deadline.
    client.write_all(b"CLIENT DEADLINE 0\r\nGET b\r\nSELECT 0\r\n").await.unwrap();
    client.shutdown().await.unwrap();
    tokio::task::yield_now().await;
    tokio::spawn(timers.run(server.node.clone()));
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    let kinds: Vec<&str> = answers.lines().map(|line| &line[..3]).collect();
    assert_eq!(kinds, ["+OK", "-TI", "+OK"]);
}

#[tokio::test]
async fn who_is_killed_gets_the_answers_that_are_under_way() {
    let (server, timers) = lonely();
    let (mut killed, mut killer) = (connect(&server), connect(&server));
    killed.write_all(b"CLIENT SETNAME slow\r\nGET a\r\n").await.unwrap();
    tokio::task::yield_now().await;
    let kill = b"CLIENT LIST ID 1\r\nCLIENT KILL ID 2\r\nCLIENT KILL ID 1\r\nCLIENT LIST ID 2\r\n";
    killer.write_all(kill).await.unwrap();
    tokio::task::yield_now().await;
    tokio::spawn(timers.run(server.node.clone()));
    let mut answers = String::new();
    killed.read_to_string(&mut answers).await.unwrap();
    assert!(answers.starts_with("+OK\r\n-TIMEOUT ") && answers.lines().count() == 2, "{answers}");
    killer.shutdown().await.unwrap();
    let mut answers = String::new();
    killer.read_to_string(&mut answers).await.unwrap();
    let lines: Vec<&str> = answers.lines().collect();
    assert!(lines[1].starts_with("id=1 ") && lines[1].contains(" name=slow "), "{answers}");
    assert!(lines[1].contains(" cmd=get "), "{answers}");
    // By default, CLIENT KILL skips the calling connection.
    assert_eq!(lines[3..5], [":0", ":1"]);
    assert!(lines[6].starts_with("id=2 ") && lines[6].contains(" cmd=client|"), "{answers}");
    drop((killed, killer));
    let found = || server.door.connections.found(&Filter::default(), server.door.client_address);
    for _ in 0..1_000 {
        tokio::task::yield_now().await;
    }
    assert!(found().is_empty(), "closed connections are unlisted");
}

/// Further commands must not extend the grace period.
#[tokio::test]
async fn who_is_killed_and_only_sends_is_gone_soon() {
    let (server, _) = first_of(1, 1);
    let (mut killed, mut killer) = (connect(&server), connect(&server));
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
async fn answers_behind_a_slow_one_are_bounded_and_all_come() {
    const MANY: usize = 5_000;
    let (server, timers) = lonely();
    let mut session = session_at(&server);
    session.input.extend_from_slice(b"GET a\r\n");
    (0..MANY).for_each(|_| session.input.extend_from_slice(b"INFO\r\n"));
    let stop = (0..MANY).map(|_| session.work()).find(|stop| *stop != Stop::HadItsTurn);
    assert_eq!(stop, Some(Stop::NeedsAnswers));
    assert!(session.pipeline.held() < 2 * MOST_OUTPUT, "{} bytes", session.pipeline.held());
    assert!(session.pipeline.len() <= MOST_IN_FLIGHT);

    let mut client = connect(&server);
    client.write_all(b"GET a\r\n").await.unwrap();
    client.write_all(&b"SELECT 0\r\n".repeat(MANY)).await.unwrap();
    client.shutdown().await.unwrap();
    tokio::spawn(timers.run(server.node.clone()));
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    assert!(answers.starts_with("-TIMEOUT "));
    assert_eq!(answers.matches("+OK").count(), MANY);
}

/// Sends commands to a single-node cluster, and returns the first `expected` bytes of the replies.
async fn answered(sent: &[u8], expected: usize) -> Vec<u8> {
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
async fn the_answer_to_a_command_of_many_keys_comes_whole_where_no_peer_is_asked() {
    let value = "v".repeat(200);
    let keys: Vec<String> = (0..4_000).map(|key| format!("k{key}")).collect();
    let (mut sent, mut expected) = (Vec::new(), b"+OK\r\n".to_vec());
    let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
    reply::command(&mut sent, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>());
    for _ in 0..3 {
        let words = ["MGET"].into_iter().chain(keys.iter().map(String::as_str));
        reply::command(&mut sent, &words.collect::<Vec<_>>());
        reply::array(&mut expected, keys.len());
        keys.iter().for_each(|_| reply::bulk(&mut expected, value.as_bytes()));
    }
    assert!(answered(&sent, expected.len()).await == expected);
}

#[tokio::test]
async fn answers_that_are_more_than_one_output_all_come() {
    const MANY: usize = MOST_IN_FLIGHT - 1;
    let value = "\u{1f642}".repeat(200);
    let (mut sent, mut expected) = (Vec::new(), b"+OK\r\n".to_vec());
    reply::command(&mut sent, &["SET", "k", &value]);
    sent.extend_from_slice(&b"GET k\r\n".repeat(MANY));
    (0..MANY).for_each(|_| reply::bulk(&mut expected, value.as_bytes()));
    assert!(expected.len() > MOST_OUTPUT);
    assert!(answered(&sent, expected.len()).await == expected);
}

/// redis-py sends an entire pipeline before it reads, so a node that stopped reading would deadlock with it.
#[tokio::test]
async fn a_client_may_send_all_before_it_reads() {
    const MANY: usize = 30_000;
    let (server, _) = first_of(1, 1);
    let mut client = connect(&server);
    let value = "v".repeat(200);
    client.write_all(format!("SET k {value}\r\n").as_bytes()).await.unwrap();
    let sent = client.write_all(&b"GET k\r\n".repeat(MANY)).await;
    sent.unwrap();
    let mut expected = Vec::new();
    reply::bulk(&mut expected, value.as_bytes());
    let mut found = vec![0; 5 + MANY * expected.len()];
    client.read_exact(&mut found).await.unwrap();
    assert!(found.ends_with(&expected) && server.door.memory.held().0 < MANY * 8 + 8 * MOST_OUTPUT);
}

#[tokio::test]
async fn what_comes_while_answers_wait_for_their_reader_is_done_too() {
    let (server, _) = first_of(1, 1);
    let mut client = connect(&server);
    let value = "v".repeat(200);
    client.write_all(format!("SET k {value}\r\n").as_bytes()).await.unwrap();
    // More output than the stream buffers, but less than the session's output limit.
    client.write_all(&b"GET k\r\n".repeat(1_000)).await.unwrap();
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    client.write_all(b"PING\r\n").await.unwrap();
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    let mut answers = vec![0; 5 + 1_000 * (value.len() + 8) + 7];
    let all = client.read_exact(&mut answers);
    tokio::time::timeout(std::time::Duration::from_secs(60), all).await.unwrap().unwrap();
    assert!(answers.ends_with(b"+PONG\r\n"));
}

#[tokio::test]
async fn an_mget_of_large_values_has_few_requests_under_way() {
    let limits = Limits::MOST;
    let (server, _) =
        socketless::first_of(3, 3, NodeConfig { limits, ..NodeConfig::default() }).unwrap();
    let mut session = session_at(&server);
    session.input.extend_from_slice(b"MGET a b c d e f g h i j k l\r\n");
    session.work();
    assert_eq!(session.pipeline.in_flight(), MOST_VALUES_IN_FLIGHT / limits.value);
}

/// Starts a node whose peers never respond, with the clock-skew guard disabled.
fn sure_of_its_clock() -> Arc<Server> {
    let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
    socketless::first_of(3, 3, config).unwrap().0
}

/// Otherwise the first write could be reissued, and supersede the second.
#[tokio::test]
async fn two_writes_of_a_key_are_not_under_way_at_once_where_the_first_may_win() {
    for level in ["quorum", "all", "linearizable"] {
        let mut session = session_at(&sure_of_its_clock());
        answers(&mut session, &format!("CONSISTENCY WRITE {level}\r\n"));
        answers(&mut session, "SET a 1\r\nSET a 2\r\n");
        assert_eq!(session.pipeline.in_flight(), 1, "{level}");
        let mut session = session_at(&sure_of_its_clock());
        answers(&mut session, &format!("CONSISTENCY WRITE {level}\r\n"));
        answers(&mut session, "MSET a 1 b 1 a 2\r\n");
        assert_eq!(session.pipeline.in_flight(), 2, "{level}");
    }
}

/// Otherwise the tombstone writes could exceed the in-flight limit, and hang the session.
#[tokio::test]
async fn a_delete_counts_for_what_it_is_still_to_write() {
    let mut session = session_at(&sure_of_its_clock());
    let mut del = |from: usize| {
        let keys = (from..from + 200).map(|key| format!(" k{key}")).collect::<String>();
        answers(&mut session, &format!("DEL{keys}\r\n"));
        session.pipeline.in_flight()
    };
    assert_eq!([del(0), del(200), del(400), del(600)], [200, 400, 400, 400]);
}

/// A late reply must not be mistaken for one from an older ring.
#[tokio::test]
async fn a_connection_at_session_that_saw_many_keys_reads_them_all() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    answers(&mut session, "CONSISTENCY READ session\r\n");
    for part in 0..4 {
        let keys = part * 400..(part + 1) * 400;
        let sets = keys.clone().map(|key| format!("SET k{key} v\r\n")).collect::<String>();
        assert_eq!(answers(&mut session, &sets), "+OK\r\n".repeat(400));
    }
    for key in 0..1_600 {
        let got = answers(&mut session, &format!("GET k{key}\r\n"));
        assert_eq!(got, "$1\r\nv\r\n", "k{key}");
    }
}

/// Later commands must not wait for the node's own timeout.
#[tokio::test]
async fn commands_do_not_wait_for_earlier_ones_that_timed_out() {
    let server = sure_of_its_clock();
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
async fn a_write_that_waits_is_not_begun_when_its_client_is_gone() {
    let config = NodeConfig { max_clock_drift: Micros(0), ..NodeConfig::default() };
    let (server, timers) = socketless::first_of(3, 3, config).unwrap();
    let mut client = connect(&server);
    client.write_all(b"SET a 1\r\nSET a 2\r\n").await.unwrap();
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    drop(client);
    tokio::spawn(timers.run(server.node.clone()));
    let found = || server.door.connections.found(&Filter::default(), server.door.client_address);
    while !found().is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(server.door.outcomes.commands(), 1);
}

/// Sends commands in one piece, and returns the replies that are ready.
fn answers(session: &mut Session, sent: &str) -> String {
    session.input.extend_from_slice(sent.as_bytes());
    session.work();
    let mut answers = std::mem::take(&mut session.output);
    if session.found.is_some() && !answers.is_empty() {
        session.work();
        answers.append(&mut session.output);
    }
    String::from_utf8(answers).unwrap()
}

#[test]
fn what_follows_a_delete_of_its_keys_comes_after_it() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let sent = "SET a 1\r\nDEL a b\r\nGET a\r\nSET a 2\r\nGET a\r\n";
    assert_eq!(answers(&mut session, sent), "+OK\r\n:1\r\n$-1\r\n+OK\r\n$1\r\n2\r\n");
}

#[test]
fn a_client_that_wants_no_answers_gets_none() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    for (sent, answered) in [
        ("CLIENT REPLY SKIP\r\nPING\r\nPING\r\n", "+PONG\r\n"),
        ("CLIENT REPLY OFF\r\nSET a 1\r\nGET a\r\nNOPE\r\nDEL b\r\nMGET a b\r\n", ""),
        ("CLIENT REPLY ON\r\nGET a\r\n", "+OK\r\n$1\r\n1\r\n"),
        ("CLIENT REPLY OFF\r\nCLIENT REPLY SKIP\r\nPING\r\nPING\r\n", ""),
        ("RESET\r\nPING\r\n", "+RESET\r\n+PONG\r\n"),
        ("CLIENT REPLY SKIP\r\nRESET\r\nPING\r\n", "+PONG\r\n"),
    ] {
        assert_eq!(answers(&mut session, sent), answered, "{sent}");
        assert_eq!(session.pipeline.held(), 0);
    }
}

/// If the error were suppressed, the client would match every later reply to the wrong command.
#[test]
fn a_command_that_is_too_large_is_answered_after_one_that_is_not() {
    let (server, _) = first_of(1, 1);
    let large = format!("*2\r\n$3\r\nGET\r\n$1048577\r\n{}\r\n", "k".repeat(1_048_577));
    let refused = |said: &str| said.starts_with("-ERR ") && said.ends_with("\r\n+PONG\r\n");
    let sent = format!("CLIENT REPLY SKIP\r\nSET a 1\r\n{large}PING\r\n");
    assert!(refused(&answers(&mut session_at(&server), &sent)));
    let skipped = format!("CLIENT REPLY SKIP\r\n{large}PING\r\n");
    assert_eq!(answers(&mut session_at(&server), &skipped), "+PONG\r\n");
    assert!(refused(&answers(&mut session_at(&server), &format!("{large}PING\r\n"))));
}

#[test]
fn hello_looks_at_all_its_options() {
    let (server, _) = first_of(1, 1);
    for (options, why) in [
        ("SETNAME app AUTH default secret", "-ERR "),
        ("SETNAME app NOTHING", "-ERR Syntax error in HELLO option 'NOTHING'"),
        ("SETNAME", "-ERR Syntax error in HELLO option 'SETNAME'"),
        ("SETNAME one SETNAME two", "*14"),
    ] {
        let said = answers(&mut session_at(&server), &format!("HELLO 2 {options}\r\n"));
        assert!(said.starts_with(why), "{options}: {said}");
    }
}

/// Each name can produce a long reply, and a command can hold a million names.
#[test]
fn commands_are_not_described_without_end() {
    let (server, _) = first_of(1, 1);
    for about in ["INFO", "DOCS"] {
        let names = "get ".repeat(5_000);
        let said = answers(&mut session_at(&server), &format!("COMMAND {about} {names}\r\n"));
        assert!(said.starts_with("-ERR wrong number of arguments"), "{}", said.len());
    }
}

#[test]
fn who_asks_how_many_have_its_writes_is_told_of_the_weakest_one() {
    let (server, _) = first_of(3, 3);
    let mut session = session_at(&server);
    for (sent, answered) in [
        ("WAIT 0 0\r\n", ":1\r\n"),
        ("CONSISTENCY WRITE one\r\nSET a 1\r\nCONSISTENCY WRITE all\r\nWAIT 0 0\r\n", ":0\r\n"),
    ] {
        assert!(answers(&mut session, sent).ends_with(answered), "{sent}");
    }
}

/// The error messages and the key's slot are those of redis-server 7.0.15.
#[test]
fn what_cluster_clients_ask_of_keys_is_answered() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    for (sent, answered) in [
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
        assert_eq!(answers(&mut session, sent), answered, "{sent}");
    }
}

/// Sends commands, and runs the session until all of them are complete.
fn all_answers(session: &mut Session, sent: &str) -> String {
    let mut told = answers(session, sent);
    while !session.pipeline.is_empty() || !session.input.is_empty() {
        told += &answers(session, "");
    }
    told
}

#[test]
fn all_keys_are_listed_and_deleted_at_once() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    // More keys than fit in one page of a slot.
    let many: String = (0..600).map(|n| format!("SET {{tag}}{n} 1\r\n")).collect();
    all_answers(&mut session, &many);
    for (sent, answered) in [
        ("SET a 1\r\nSET b 2\r\nDEL b\r\nKEYS [ab]\r\n", "+OK\r\n+OK\r\n:1\r\n*1\r\n$1\r\na\r\n"),
        ("KEYS nothing\r\nPING\r\n", "*0\r\n+PONG\r\n"),
        ("FLUSHALL NOW\r\n", "-ERR syntax error\r\n"),
        ("CLIENT REPLY SKIP\r\nFLUSHDB\r\nDBSIZE\r\n", ":0\r\n"),
        ("KEYS *\r\nFLUSHALL ASYNC\r\nGET a\r\n", "*0\r\n+OK\r\n$-1\r\n"),
    ] {
        if sent.starts_with("FLUSHALL") {
            let listed = all_answers(&mut session, "KEYS *\r\n");
            assert!(listed.starts_with("*601\r\n"), "{}", &listed[..20]);
        }
        assert_eq!(all_answers(&mut session, sent), answered, "{sent}");
        assert_eq!(session.pipeline.held(), 0);
    }
}

/// Returns the replies to pipelined commands, and the number of turns that they take.
fn turns(session: &mut Session, sent: &str) -> (String, usize) {
    session.input.extend_from_slice(sent.as_bytes());
    let (mut replies, mut turns) = (Vec::new(), 0);
    while !session.pipeline.is_empty() || !session.input.is_empty() {
        session.work();
        replies.append(&mut session.output);
        turns += 1;
    }
    (String::from_utf8(replies).unwrap(), turns)
}

#[test]
fn pipeline_of_bulk_commands_runs_one_in_each_turn() {
    let mut session = session_at(&first_of(1, 1).0);
    assert_eq!(turns(&mut session, &"PING\r\n".repeat(20)).1, 1);
    for command in ["SCAN 0", "RANDOMKEY", "DBSIZE", "CLIENT LIST", "RECORDS LIST 0 99 9"] {
        assert_eq!(turns(&mut session, &format!("{command}\r\n").repeat(20)).1, 20, "{command}");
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
    assert_eq!(when_full, when_empty + 9);
}

#[test]
fn scan_that_continues_within_a_slot_lists_only_that_slot() {
    let mut session = session_at(&lonely().0);
    answers(&mut session, "SCAN 1 COUNT 1000\r\n");
    assert_eq!(session.pipeline.in_flight(), 1);
}

#[test]
fn overlong_pattern_is_refused_before_any_request_is_sent() {
    let mut session = session_at(&lonely().0);
    for command in ["SCAN 0 MATCH", "KEYS", "CONFIG GET", "COMMAND LIST FILTERBY PATTERN"] {
        let reply = answers(&mut session, &format!("{command} {}\r\n", "?".repeat(2_049)));
        assert!(reply.starts_with("-ERR ") && reply.contains("2048"), "{command}: {reply}");
        assert_eq!(session.pipeline.in_flight(), 0);
    }
}

#[test]
fn killed_client_leaves_the_list_at_once_and_counts_once() {
    let (server, _) = first_of(1, 1);
    let (_victim, mut killer) = (session_at(&server), session_at(&server));
    let sent = "CLIENT KILL ID 1\r\nCLIENT LIST ID 1\r\nCLIENT KILL ID 1\r\n";
    assert_eq!(turns(&mut killer, sent).0, ":1\r\n$0\r\n\r\n:0\r\n");
}

#[tokio::test]
async fn client_list_shows_buffers_and_omits_clients_that_quit() {
    let (server, _) = first_of(1, 1);
    let (mut waiting, mut gone) = (connect(&server), connect(&server));
    waiting.write_all(b"MULTI\r\nGET incomplete").await.unwrap();
    waiting.read_exact(&mut [0; 5]).await.unwrap();
    gone.write_all(b"QUIT\r\n").await.unwrap();
    gone.read_to_end(&mut Vec::new()).await.unwrap();
    let list = answers(&mut session_at(&server), "CLIENT LIST ID 1 2\r\n");
    for field in ["id=1 ", " flags=x ", " multi=0 ", " qbuf=14 ", " obl=0 "] {
        assert!(list.contains(field) && !list.contains("id=2 "), "{field}: {list}");
    }
}

/// Returns the level at which a SESSION read of `key` would run, and whether a version of the key is tracked.
fn recalled(session: &Session, key: &str) -> Option<(Level, bool)> {
    match session.recall.as_ref()?.read(Key::trusted(key)) {
        Request::Get { level, at_least, .. } => Some((level, at_least.is_some())),
        Request::Put { .. } | Request::Restore { .. } => unreachable!("expected a read"),
    }
}

#[test]
fn what_was_seen_is_recalled_from_the_choice_of_session_to_the_next_choice_or_reset() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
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
        answers(&mut session, sent);
        assert_eq!(recalled(&session, "a"), known.map(|known| (Level::Session, known)));
    }
}

#[test]
fn a_session_that_saw_too_many_keys_reads_unknown_ones_at_all() {
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    answers(&mut session, "CONSISTENCY READ session\r\n");
    for key in 0..=MOST_KEYS {
        answers(&mut session, &format!("SET k{key} {key}\r\n"));
    }
    assert_eq!(recalled(&session, "k0"), Some((Level::Session, true)));
    let last = format!("k{MOST_KEYS}");
    assert_eq!(recalled(&session, &last), Some((Level::All, false)));
    assert_eq!(answers(&mut session, &format!("GET {last}\r\n")), "$4\r\n1024\r\n");
    let named: Vec<_> = session.door.outcomes.named().collect();
    assert!(named.contains(&("session_reads_at_all", 1)), "{named:?}");
}

/// Returns a key that this node does not own, and its owner. Assumes a replication factor of 1.
fn key_of_another(server: &Server) -> (String, NodeId) {
    let ring = server.node.ring();
    let owner = |key: &String| ring.owners(ring.slot_of(key)).all()[0];
    let mut keys = (0..).map(|n| format!("k{n}")).map(|key| (owner(&key), key));
    let (owner, key) = keys.find(|(owner, _)| *owner != server.node.id()).unwrap();
    (key, owner)
}

/// Answers the only in-flight read with a record of timestamp `time`, and returns the reply to the client.
fn found(session: &mut Session, time: u64) -> String {
    let (_, owner) = key_of_another(&session.server().unwrap());
    let (mut cx, mut asked) = (Context::from_waker(Waker::noop()), Vec::new());
    let _ = session.server().unwrap().node.ports().directory().peers()[&owner]
        .queue
        .poll_take(&mut cx, &mut asked);
    asked.retain(|message: &Message| {
        matches!(message.body, Body::KeyRequest(KeyRequest::Read { .. }))
    });
    let [Message { epoch, body: Body::KeyRequest(KeyRequest::Read { op, .. }) }] = asked[..] else {
        panic!("expected exactly one read: {asked:?}");
    };
    let version = Version { timestamp: Timestamp(time), node: owner };
    let record = Some(Record { version, value: Some(Value::trusted(&time.to_string())) });
    let found = KeyAnswer::Found { op, record, horizon: Timestamp::default() };
    let node = session.server().unwrap().node.clone();
    let mut batch = node.batch();
    node.message(&mut batch, owner, Message { epoch, body: found.into() });
    node.run_and_flush(&mut batch);
    let _ = session.desk.as_ref().unwrap().answers.poll_take(&mut cx, &mut session.taken);
    answers(session, "")
}

#[test]
fn a_read_at_session_waits_for_the_one_before_and_never_goes_behind_it() {
    let (server, _) = first_of(3, 1);
    let (key, _) = key_of_another(&server);
    let reads = format!("GET {key}\r\nGET {key}\r\n");
    let mut session = session_at(&server);
    answers(&mut session, &format!("CONSISTENCY READ session\r\n{reads}"));
    assert_eq!(session.pipeline.in_flight(), 1);
    let named: Vec<_> = session.door.outcomes.named().collect();
    assert!(named.contains(&("requests_passed_on", 1)), "{named:?}");
    assert_eq!(found(&mut session, 7), "$1\r\n7\r\n");
    assert_eq!(session.pipeline.in_flight(), 1);
    let answer = found(&mut session, 6);
    assert!(answer.starts_with("-STALE "), "{answer}");

    let (server, _) = first_of(3, 1);
    let mut session = session_at(&server);
    answers(&mut session, &format!("CONSISTENCY READ one\r\n{reads}"));
    assert_eq!(session.pipeline.in_flight(), 2, "other levels need not wait");
}

#[test]
fn a_choice_of_levels_waits_for_what_was_asked_before() {
    let (server, _) = lonely();
    let mut session = session_at(&server);
    answers(&mut session, "DEL a\r\nCONSISTENCY READ session WRITE one\r\n");
    // The DEL has yet to write its tombstone, and must use the level that applied when it started.
    let levels = (session.read_level, session.write_level);
    assert_eq!(levels, (Level::Quorum, Level::Quorum));
}

#[test]
fn linearizable_writes_of_a_key_are_made_one_by_one() {
    for (sent, under_way) in
        [("SET a 1\r\nSET a 2\r\n", 1), ("MSET a 1 b 1 a 2\r\n", 2), ("SET a 1\r\nSET b 2\r\n", 2)]
    {
        let (server, _) = lonely();
        let mut session = session_at(&server);
        answers(&mut session, &format!("CONSISTENCY WRITE linearizable\r\n{sent}"));
        assert_eq!(session.pipeline.in_flight(), under_way, "{sent}");
    }
    let (server, _) = first_of(1, 1);
    let mut session = session_at(&server);
    let sent = "CONSISTENCY WRITE linearizable\r\nMSET a 1 b 1 a 2\r\nGET a\r\n";
    assert_eq!(answers(&mut session, sent), "+OK\r\n+OK\r\n$1\r\n2\r\n");
}

/// Ten thousand clients that each send a small SET must fit in the client memory budget.
#[tokio::test]
async fn many_clients_that_send_little_hold_little() {
    let (server, _) = first_of(1, 1);
    for size in [1, 40, 100, 200] {
        let mut client = connect(&server);
        let set = format!("SET k {}\r\n", "v".repeat(size));
        for _ in 0..5 {
            client.write_all(set.as_bytes()).await.unwrap();
            client.read_exact(&mut [0; 5]).await.unwrap();
        }
        tokio::task::yield_now().await;
        let (held, _) = server.door.memory.held();
        assert!((1..=16 * 1024).contains(&held), "{size}: {held}");
        drop(client);
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_quiet_connection_gives_back_the_memory_of_a_large_command() {
    let (server, _) = lonely();
    let mut session = session_at(&server);
    for read_size in [socket::SMALL_READ, socket::LARGE_READ] {
        session.input = BytesMut::with_capacity(1 << 20);
        session.input_capacity = 1 << 20;
        session.make_room(read_size);
        assert!(session.input.capacity() <= socket::LARGE_READ, "{}", session.input.capacity());
    }
}
