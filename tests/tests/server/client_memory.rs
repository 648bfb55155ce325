//! Client memory: connection buffers are bounded, and their memory is released.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
};

use kv::resp::codec::reply;
use redis::{Commands as _, Connection, RedisResult};
use tests::{
    cluster::Cluster,
    process::{TEST_TIMEOUT, eventually, raise_file_limit},
};

const MIB: u64 = 1024 * 1024;
/// The limit on the memory of all connections together.
const LIMIT: u64 = 64 * MIB;
const KEYS: usize = 4_000;
const CLIENTS: usize = 400;

/// Runs a query on a new connection, retrying until it succeeds. A node closes its connections after a pause, which can
/// happen on a busy machine.
fn query_with_retry<T>(
    cluster: &Cluster,
    request: impl Fn(&mut Connection) -> RedisResult<T>,
) -> T {
    let client = redis::Client::open(format!("redis://{}", cluster.address(0))).unwrap();
    eventually("a reply", || {
        request(&mut client.get_connection_with_timeout(TEST_TIMEOUT).ok()?).ok()
    })
}

/// Returns a numeric INFO field.
fn info_number(cluster: &Cluster, name: &str) -> u64 {
    let info: String = query_with_retry(cluster, |connection| redis::cmd("INFO").query(connection));
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.expect("a line").parse().expect("a number")
}

/// Sends as much as the socket accepts without blocking.
fn send_some(mut stream: &TcpStream, bytes: &[u8]) {
    stream.set_nonblocking(true).unwrap();
    match stream.write(bytes) {
        Ok(_) => {}
        // The node closes the connections that use the most memory.
        Err(error)
            if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionReset) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Without the limit, 400 clients that do not read their replies grow a node to 523 MB, of which 435 MB remain after
/// they disconnect.
#[test]
fn unread_replies_are_bounded_and_their_memory_is_released() {
    raise_file_limit();
    let cluster = Cluster::start(1, &["--max-client-memory", &LIMIT.to_string()]);
    let node = &cluster.nodes[0];
    let pairs: Vec<(String, String)> =
        (0..KEYS).map(|key| (format!("k{key}"), "v".repeat(200))).collect();
    let () = query_with_retry(&cluster, |connection| connection.mset(&pairs));
    let before = node.memory();
    let words: Vec<&str> =
        ["MGET"].into_iter().chain(pairs.iter().map(|(key, _)| key.as_str())).collect();
    let mut request = Vec::new();
    reply::command(&mut request, &words);
    let requests = request.repeat(5);

    let clients: Vec<TcpStream> = (0..CLIENTS)
        .map(|_| {
            let stream = cluster.stream(0);
            send_some(&stream, &requests);
            stream
        })
        .collect();
    eventually("clients that do not read are closed", || {
        // Clients that do read are served throughout.
        let value: String = query_with_retry(&cluster, |connection| connection.get("k1"));
        assert_eq!(value.len(), 200);
        (info_number(&cluster, "evicted_clients") > 0).then_some(())
    });
    // Wait until the node has run all commands that it will, so that only our own INFO moves the counter.
    eventually("the node stops running commands", || {
        let commands = || info_number(&cluster, "total_commands_processed");
        let before = commands();
        let after = commands();
        // The client library sends two extra commands on each new connection.
        (after <= before + 3).then_some(())
    });
    let held = info_number(&cluster, "client_memory");
    assert!(held <= LIMIT, "{held} bytes are held");
    node.logs("client buffers exceed --max-client-memory");
    // Leave a margin for allocator overhead, and for replies in flight when the limit is reached.
    let peak = node.peak_memory();
    assert!(peak < before + 3 * LIMIT, "memory went from {before} to {peak} bytes");

    drop(clients);
    eventually("all clients are gone", || {
        (info_number(&cluster, "connected_clients") == 1).then_some(())
    });
    // The allocator returns memory to the OS only while it is allocating.
    eventually("memory is released under light load", || {
        for _ in 0..20 {
            let _: Vec<String> =
                query_with_retry(&cluster, |connection| connection.mget(&words[1..100]));
        }
        (node.memory() < before + LIMIT / 2).then_some(())
    });
    assert!(info_number(&cluster, "client_memory") < MIB);
}

/// redis-py sends an entire pipeline before it reads, so a node that stopped reading would deadlock with it.
#[test]
fn unread_pipeline_buffers_requests_instead_of_replies() {
    const COMMANDS: usize = 1_000_000;
    let cluster = Cluster::start(1, &[]);
    let value = "v".repeat(200);
    let () = query_with_retry(&cluster, |connection| connection.set("k", &value));
    let requests = b"GET k\r\n".repeat(COMMANDS);
    let mut stream = cluster.stream(0);
    stream.write_all(&requests).expect("the node keeps reading");
    // Buffers double as they grow. The replies would be thirty times as large.
    let held = info_number(&cluster, "client_memory");
    assert!(held < 4 * requests.len() as u64, "{held} bytes are held");
    let mut left = COMMANDS * (value.len() + "$200\r\n\r\n".len());
    let mut chunk = vec![0; 1 << 20];
    while left > 0 {
        let size = stream.read(&mut chunk).unwrap();
        assert!(size > 0, "{left} bytes are missing");
        left -= size;
    }
}
