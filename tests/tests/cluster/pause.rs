//! Process pauses (SIGSTOP here, a paused or suspended VM in production): a node that resumes must not run the stale
//! requests buffered in its sockets.

use std::{
    io::{ErrorKind, Write as _},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use redis::{Commands as _, Connection, RedisResult};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, read_all},
    process::eventually,
    rings::{members, ring},
};

/// Longer than the request timeout.
const PAUSE: Duration = Duration::from_millis(2_500);

/// Writes increasing values to a key, at least once and while `keep_going` holds. Returns the last acknowledged value.
fn write_while(
    connection: &mut Connection,
    key: &str,
    mut keep_going: impl FnMut(u64) -> bool,
) -> u64 {
    let mut last = 0;
    while last == 0 || keep_going(last) {
        let () = connection.set(key, last + 1).expect("the other nodes keep serving");
        last += 1;
    }
    last
}

fn send(mut stream: &TcpStream, args: &[&str]) {
    let mut bytes = Vec::new();
    kv::resp::codec::reply::command(&mut bytes, args);
    stream.write_all(&bytes).expect("the kernel buffers the request");
}

/// Retries a write on new connections until the node serves again.
fn set_eventually(cluster: &Cluster, node: u16, key: &str) {
    eventually("the node serves again", || {
        let client = redis::Client::open(format!("redis://{}", cluster.address(node))).ok()?;
        let mut connection = client.get_connection_with_timeout(PAUSE).ok()?;
        let reply: RedisResult<()> = connection.set(key, "served");
        reply.ok()
    });
}

fn info(cluster: &Cluster, node: u16, name: &str) -> u64 {
    let info: String = redis::cmd("INFO").query(&mut cluster.connect(node)).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("{name}:")));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).parse().expect("a number")
}

#[test]
fn requests_buffered_during_a_pause_are_not_run() {
    let cluster = Cluster::start(4, &[]);
    let mut others = cluster.connect(1);
    let () = others.set("early", 0).unwrap();
    // One round trip ensures that the node has accepted these connections.
    let old = cluster.stream(0);
    let mut accepted = cluster.connect(0);
    let () = accepted.set("taken", "before").unwrap();
    cluster.nodes[0].signal(Signal::STOP);
    // The kernel accepts connections and buffers data for a stopped process.
    let queued = cluster.stream(0);
    let operator = cluster.stream(0);
    send(&old, &["SET", "early", "zombie"]);
    send(&queued, &["SET", "late", "zombie"]);
    send(&operator, &["RING", "LEAVE", "n3"]);
    let start = Instant::now();
    let last = write_while(&mut others, "early", |_| start.elapsed() < PAUSE);
    let () = others.set("late", last).unwrap();
    cluster.nodes[0].signal(Signal::CONT);
    let replies = [&old, &queued, &operator]
        .map(|stream| String::from_utf8(read_reply_or_close(stream)).expect("UTF-8"));
    set_eventually(&cluster, 0, "new");
    for node in 0..4 {
        let mut connection = cluster.connect(node);
        let found = ["early", "late"].map(|key| connection.get::<_, String>(key).unwrap());
        assert_eq!(found, [last.to_string(), last.to_string()], "replies: {replies:?}");
    }
    assert_eq!(replies, ["", "", ""], "the connections are closed without a reply");
    let ring = ring(1, &cluster).expect("a ring");
    assert!(members(&ring).iter().all(|(_, state)| state == "Active"), "{ring}");
    assert!(accepted.get::<_, String>("taken").is_err(), "this connection is closed too");
    cluster.nodes[0].logs("process was paused");
    cluster.nodes[0].logs("ring confirmed after the pause");
    assert!(info(&cluster, 0, "pauses") >= 1);
    assert!(info(&cluster, 0, "connections_closed_after_pauses") >= 2);
}

/// Returns the first reply, or nothing if the node closes the connection without one.
fn read_reply_or_close(stream: &TcpStream) -> Vec<u8> {
    let mut first = [0; 1];
    let available = eventually("a close or a reply", || match stream.peek(&mut first) {
        Ok(size) => Some(size),
        Err(error) => (error.kind() == ErrorKind::ConnectionReset).then_some(0),
    });
    match available {
        0 => read_all(stream),
        _ => {
            let mut reply = vec![0; 256];
            let size = stream.peek(&mut reply).expect("the reply is buffered");
            reply.truncate(size);
            reply
        }
    }
}

#[test]
fn node_evicted_while_paused_drops_buffered_requests() {
    let mut cluster = Cluster::start(4, &["--evict-after", "2"]);
    let mut others = cluster.connect(1);
    let old = cluster.stream(0);
    let () = others.set("key", 0).unwrap();
    cluster.nodes[0].signal(Signal::STOP);
    let queued = cluster.stream(0);
    send(&old, &["SET", "key", "zombie"]);
    send(&queued, &["SET", "key", "zombie"]);
    let is_evicted = || {
        let ring = ring(1, &cluster).expect("the other nodes keep serving");
        ring["joint"] == false && members(&ring).iter().all(|(id, _)| id != "n1")
    };
    let start = Instant::now();
    let last = write_while(&mut others, "key", |_| {
        assert!(start.elapsed() < tests::process::TEST_TIMEOUT, "n1 was not evicted in time");
        !is_evicted()
    });
    cluster.nodes[0].signal(Signal::CONT);
    let replies =
        [&old, &queued].map(|stream| String::from_utf8(read_reply_or_close(stream)).unwrap());
    eventually("the node rejoins", || {
        let ring = ring(1, &cluster)?;
        (ring["joint"] == false && members(&ring).len() == 4).then_some(())
    });
    for node in 0..4 {
        let found: String = cluster.connect(node).get("key").unwrap();
        assert_eq!(found, last.to_string(), "replies: {replies:?}");
    }
    assert_eq!(replies, ["", ""]);
    assert!(!cluster.nodes[0].has_ended());
}

/// The node closes queued connections when it detects the pause, not when the next client connects.
#[test]
fn first_connection_after_a_detected_pause_is_served() {
    let cluster = Cluster::start(1, &[]);
    // A very busy machine can pause the process again, which makes an attempt inconclusive.
    let is_served = (1..=5).any(|pauses| {
        cluster.nodes[0].signal(Signal::STOP);
        sleep(PAUSE);
        cluster.nodes[0].signal(Signal::CONT);
        eventually("the pause is detected", || {
            (cluster.nodes[0].log().matches("process was paused").count() >= pauses).then_some(())
        });
        let client = redis::Client::open(format!("redis://{}", cluster.address(0))).unwrap();
        client.get_connection().is_ok_and(|mut connection| connection.set("key", "value") == Ok(()))
    });
    assert!(is_served, "the first connection after each pause is reset");
}
