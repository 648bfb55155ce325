//! Clients and peers that send malformed input, too much, or nothing. They get clear errors, cost little memory, and do
//! not affect other clients.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use kv::{
    core::{
        ring::{RING_SIZE, Ring},
        types::NodeId,
    },
    resp::codec::reply,
    wire::{self, Greeting, Hello, NEWEST_PROTOCOL, Purpose, Refusal, Welcome},
};
use redis::{Commands as _, Connection};
use tests::{
    cluster::{Cluster, PATIENT, read_all, stream},
    mock_peer,
    process::{eventually, raise_file_limit},
};

/// The allowed memory growth, for buffers and allocator overhead. Growth must not depend on declared or actual input
/// sizes.
const SLACK: u64 = 64 * 1024 * 1024;

/// A well-behaved client that checks that the node keeps serving and that its memory stays flat.
struct Canary<'a> {
    cluster: &'a Cluster,
    connection: Connection,
    before: u64,
}

impl<'a> Canary<'a> {
    /// Connects a canary to n1.
    fn new(cluster: &'a Cluster) -> Self {
        let mut connection = cluster.connect(0);
        let () = connection.set("witness", "w".repeat(200)).unwrap();
        Self { cluster, connection, before: cluster.nodes[0].memory() }
    }

    fn assert_healthy(&mut self) {
        let found: String = self.connection.get("witness").unwrap();
        assert_eq!(found, "w".repeat(200));
        let () = self.connection.set("witness", found).unwrap();
        let before = self.before;
        let peak = self.cluster.nodes[0].peak_memory();
        assert!(peak < before + SLACK, "memory went from {before} to {peak} bytes");
    }
}

/// Returns 10 MiB of pseudo-random bytes.
fn garbage() -> Vec<u8> {
    let byte = |n: u32| n.wrapping_mul(2_654_435_761).to_le_bytes()[3] | 0x80;
    (0..10 * 1024 * 1024).map(byte).collect()
}

/// Sends bytes, and returns all that the node replies until it closes the connection, which it may do before the end of
/// the input.
fn reply_to(mut stream: TcpStream, bytes: &[u8]) -> Vec<u8> {
    let _ = stream.write_all(bytes);
    read_all(&stream)
}

#[test]
fn invalid_declared_lengths_are_protocol_errors() {
    let cluster = Cluster::start(3, &[]);
    let mut canary = Canary::new(&cluster);
    for (bytes, expected) in [
        (
            &b"*2\r\n$3\r\nGET\r\n$1073741824\r\n"[..],
            "-ERR Protocol error: bulk length 1073741824 is over the limit of 536870912\r\n",
        ),
        (
            b"*2147483648\r\n",
            "-ERR Protocol error: multibulk length 2147483648 is over the limit of 2147483647\r\n",
        ),
        (b"*1\r\n$-5\r\n", "-ERR Protocol error: invalid bulk length\r\n"),
        (b"*1\r\n:5\r\n", "-ERR Protocol error: expected '$', got ':'\r\n"),
    ] {
        let response = reply_to(cluster.stream(0), bytes);
        assert_eq!(String::from_utf8_lossy(&response), expected);
    }
    canary.assert_healthy();
}

#[test]
fn truncated_command_is_not_executed() {
    let cluster = Cluster::start(3, &[]);
    let mut canary = Canary::new(&cluster);
    let mut command = Vec::new();
    reply::command(&mut command, &["SET", "cut", "value"]);
    for cut in 1..command.len() {
        let mut stream = cluster.stream(0);
        stream.write_all(&command[..cut]).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(read_all(&stream), b"", "got a reply to {cut} bytes of a command");
    }
    assert_eq!(cluster.connect(1).get::<_, Option<String>>("cut").unwrap(), None);
    canary.assert_healthy();
}

#[test]
fn garbage_from_a_client_gets_an_error() {
    let cluster = Cluster::start(3, &[]);
    let mut canary = Canary::new(&cluster);
    let response = reply_to(cluster.stream(0), &garbage());
    let response = String::from_utf8_lossy(&response);
    assert!(response.starts_with("-ERR Protocol error: inline length "), "{response}");
    assert!(response.ends_with(" is over the limit of 65536\r\n"), "{response}");
    canary.assert_healthy();
}

#[test]
fn garbage_from_a_peer_is_rejected_and_logged() {
    let cluster = Cluster::start(3, &[]);
    let mut canary = Canary::new(&cluster);
    // Generate it before connecting: the handshake must arrive within two seconds.
    let garbage = garbage();
    assert_eq!(reply_to(stream(cluster.peer_address(0)), &garbage), b"");
    cluster.nodes[0].logs("is over the limit of");
    // A frame with a valid length.
    let mut bytes = 16u32.to_le_bytes().to_vec();
    bytes.extend_from_slice(b"GET / HTTP/1.1\r\n");
    let response = reply_to(stream(cluster.peer_address(0)), &bytes);
    assert_eq!(welcome(&response), Welcome::Refused(Refusal::NotOrrery));
    cluster.nodes[0].logs("refused: the remote end does not speak Orrery's peer protocol");
    // A truncated frame.
    let mut stream = stream(cluster.peer_address(0));
    stream.write_all(&bytes[..10]).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(read_all(&stream), b"");
    cluster.nodes[0].logs("connection closed in the middle of a frame");
    canary.assert_healthy();
}

fn welcome(bytes: &[u8]) -> Welcome {
    let (frame, used) = wire::frame(bytes).unwrap().expect("a complete frame");
    assert_eq!(used, bytes.len());
    wire::decode(frame).unwrap()
}

#[test]
fn handshake_with_old_protocol_or_wrong_identity_is_rejected() {
    let cluster = Cluster::start(2, &[]);
    let mut canary = Canary::new(&cluster);
    let addresses: Vec<String> = (0..2).map(|n| cluster.peer_address(n).to_string()).collect();
    let ours = Ring::form(&addresses, 3, RING_SIZE).unwrap().cluster();
    let theirs = Ring::form(&addresses, 1, RING_SIZE).unwrap().cluster();
    let second = addresses[1].clone();
    let hello = |cluster, from, to| {
        let from = NodeId(from);
        let to = NodeId(to);
        let address = second.clone();
        Greeting::new(
            NEWEST_PROTOCOL,
            Purpose::Link(Hello {
                cluster,
                from,
                to,
                instance: 5,
                address,
                client: "127.0.0.1:1".into(),
            }),
        )
    };
    let mut newer = hello(ours, 2, 1);
    newer.protocol += 1;
    let mut too_new = Vec::new();
    wire::encode(&newer, &mut too_new);
    let current = |greeting: Greeting| mock_peer::greeting(greeting.purpose);
    let mut elsewhere = hello(ours, 2, 1);
    if let Purpose::Link(hello) = &mut elsewhere.purpose {
        hello.address = "elsewhere:1".into();
    }
    for (greeting, refusal) in [
        (too_new, Refusal::Protocol(NEWEST_PROTOCOL)),
        (current(hello(theirs, 2, 1)), Refusal::Cluster(ours)),
        (current(hello(ours, 9, 2)), Refusal::Identity),
        (current(hello(ours, 1, 1)), Refusal::Identity),
        (current(elsewhere), Refusal::Identity),
        (current(hello(ours, 2, 1)), Refusal::Restarted),
        // When several fields are wrong, `Restarted` takes priority, because the peer must act on it.
        (current(hello(ours, 2, 2)), Refusal::Restarted),
    ] {
        let response = reply_to(stream(cluster.peer_address(0)), &greeting);
        let logged = format!("refused: {refusal}");
        assert_eq!(welcome(&response), Welcome::Refused(refusal), "{greeting:?}");
        cluster.nodes[0].logs(&logged);
    }
    canary.assert_healthy();
}

#[test]
fn silent_peer_connections_time_out() {
    let cluster = Cluster::start(1, &[]);
    let mut canary = Canary::new(&cluster);
    let silent: Vec<TcpStream> = (0..100).map(|_| stream(cluster.peer_address(0))).collect();
    for stream in silent {
        assert_eq!(read_all(&stream), b"");
    }
    cluster.nodes[0].logs("handshake timed out");
    canary.assert_healthy();
}

#[test]
fn ten_thousand_pipelined_commands_are_answered_in_order() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut canary = Canary::new(&cluster);
    let mut bytes = Vec::new();
    let mut expected = String::new();
    for number in 0..5_000 {
        let key = format!("k{}", number % 7);
        let value = format!("v{number}");
        reply::command(&mut bytes, &["SET", &key, &value]);
        reply::command(&mut bytes, &["GET", &key]);
        expected.push_str(&format!("+OK\r\n${}\r\n{value}\r\n", value.len()));
    }
    let mut stream = cluster.stream(0);
    let mut writer = stream.try_clone().unwrap();
    let writing = std::thread::spawn(move || writer.write_all(&bytes).unwrap());
    let mut found = vec![0; expected.len()];
    stream.read_exact(&mut found).unwrap();
    writing.join().unwrap();
    assert!(String::from_utf8(found).unwrap() == expected, "each GET sees the SET before it");
    canary.assert_healthy();
}

#[test]
fn two_thousand_connections_at_once_are_served() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut canary = Canary::new(&cluster);
    raise_file_limit();
    let mut streams: Vec<TcpStream> = (0..2_000).map(|_| cluster.stream(0)).collect();
    for (number, stream) in streams.iter_mut().enumerate() {
        write!(stream, "SET k{number} {number:04}\r\nGET k{number}\r\n").unwrap();
    }
    for (number, stream) in streams.iter_mut().enumerate() {
        let expected = format!("+OK\r\n$4\r\n{number:04}\r\n");
        let mut found = vec![0; expected.len()];
        stream.read_exact(&mut found).unwrap();
        assert_eq!(String::from_utf8_lossy(&found), expected);
    }
    canary.assert_healthy();
}

#[test]
fn connection_beyond_max_clients_gets_an_error() {
    let cluster = Cluster::start(1, &["--max-clients", "1"]);
    let mut first = cluster.connect(0);
    assert_eq!(redis::cmd("PING").query::<String>(&mut first).unwrap(), "PONG");
    let response = read_all(&cluster.stream(0));
    let expected = "-ERR max number of clients reached\r\n";
    assert_eq!(String::from_utf8_lossy(&response), expected);
    drop(first);
    eventually("a free connection slot", || {
        let mut stream = cluster.stream(0);
        stream.write_all(b"PING\r\n").ok()?;
        let mut response = [0; 7];
        stream.read_exact(&mut response).ok()?;
        (&response == b"+PONG\r\n").then_some(())
    });
}
