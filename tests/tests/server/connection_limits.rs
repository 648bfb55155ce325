//! Connections to a node that is not ready yet, and to one that has reached its connection or file descriptor limit.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use redis::Commands as _;
use rustix::process::{Resource, Rlimit, Signal, prlimit};
use tests::{
    cluster::{Cluster, ask, consecutive_ports, local, read_all, stream},
    process::{Process, eventually, orrery},
    rings::wait_until_ready,
};

/// Connects to a node, waiting until it listens.
fn connect_when_listening(cluster: &Cluster, node: u16) -> TcpStream {
    eventually("the node listens", || TcpStream::connect(cluster.address(node)).ok());
    stream(cluster.address(node))
}

/// Connection setup commands, which work while the node is loading, and requests that do not.
const SETUP_COMMANDS: &str =
    "CLIENT SETINFO LIB-NAME x\r\nCLIENT SETNAME me\r\nSELECT 0\r\nECHO hi\r\nCLIENT GETNAME\r\n";
const REQUESTS: &str =
    "PING\r\nSET a 1\r\nGET a\r\nDEL a\r\nMGET a b\r\nDBSIZE\r\nRING EVICT n2\r\n";

fn assert_loading(client: &TcpStream) {
    assert_eq!(ask(client, SETUP_COMMANDS), ["+OK", "+OK", "+OK", "hi", "me"]);
    for reply in ask(client, REQUESTS) {
        assert!(reply.starts_with("-LOADING "), "{reply}");
        assert!(reply.contains("nothing was done"), "{reply}");
    }
    let info = ask(client, "INFO\r\n").remove(0);
    assert!(info.lines().any(|line| line == "loading:1"), "{info}");
}

/// Asserts that this same connection is served once its node is ready.
fn assert_served(client: &TcpStream) {
    eventually("the connection is served", || {
        let reply = ask(client, "SET a 2\r\n").remove(0);
        assert!(reply == "+OK" || reply.starts_with("-LOADING "), "{reply}");
        (reply == "+OK").then_some(())
    });
    assert_eq!(ask(client, "GET a\r\nCLIENT GETNAME\r\n"), ["2", "me"]);
    let info = ask(client, "INFO\r\n").remove(0);
    assert!(info.lines().any(|line| line == "loading:0"), "{info}");
}

#[test]
fn connection_opened_before_the_join_is_served_afterwards() {
    let cluster = Cluster::start(1, &[]);
    let mut joiner = cluster.joiner(1, 5);
    let client = connect_when_listening(&cluster, 1);
    assert_loading(&client);
    let ring = ask(&client, "RING\r\n").remove(0);
    assert!(ring.starts_with("-ERR this process is not a member of a ring yet"), "{ring}");
    // Start the joiner's only seed.
    let mut seed = cluster.joiner(5, 0);
    wait_until_ready(&mut seed);
    wait_until_ready(&mut joiner);
    assert_served(&client);
}

#[test]
fn connection_opened_before_bootstrap_is_served_afterwards() {
    let first = consecutive_ports(3);
    let peers: Vec<String> = (0..3).map(|n| local(first + 10_000 + n).to_string()).collect();
    let start = |node: u16| {
        let client = local(first + node).to_string();
        let peer = &peers[usize::from(node)];
        let list = peers.join(",");
        let args = ["serve", "--client", &client, "--peer", peer, "--initial-cluster", &list];
        Process::start(&format!("n{}", node + 1), &args.map(String::from))
    };
    let _one = start(0);
    let client = eventually("the node listens", || TcpStream::connect(local(first)).ok());
    drop(client);
    let client = stream(local(first));
    assert_loading(&client);
    let mut library_client = tests::cluster::connect(local(first));
    let refused = library_client.set::<_, _, ()>("b", 1).unwrap_err();
    assert!(refused.to_string().contains("nothing was done"), "{refused}");
    let _others = [start(1), start(2)];
    assert_served(&client);
    // An off-the-shelf client keeps its connection too.
    let () = library_client.set("b", 1).unwrap();
}

/// Starts a single node with a low limit on open files. Returns it and its client port.
fn start_with_file_limit(files: u32) -> (Process, u16) {
    let port = consecutive_ports(2);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let args = ["serve", "--client", &client, "--peer", &peer].map(String::from);
    let mut node = Process::start_with_files("short of files", files, &args);
    wait_until_ready(&mut node);
    (node, port)
}

#[test]
fn file_limit_rejects_clients_but_admits_operators_and_peers() {
    let (node, port) = start_with_file_limit(96);
    let address = local(port);
    node.logs("open_file_limit=96");
    // Of 200 clients, only some are admitted.
    let mut served = Vec::new();
    for number in 0..200 {
        let mut client = stream(address);
        let _ = client.write_all(b"SET k v\r\n");
        let mut first = [0; 1];
        client.read_exact(&mut first).expect("a reply");
        match &first {
            b"+" => served.push(client),
            _ => {
                let rest = String::from_utf8(read_all(&client)).expect("text");
                assert_eq!(rest, "ERR max number of clients reached\r\n", "client {number}");
            }
        }
    }
    assert!((10..96).contains(&served.len()), "{} clients are served", served.len());
    // A client that sends nothing gets the error too.
    assert_eq!(read_all(&stream(address)), b"-ERR max number of clients reached\r\n");
    // Operator commands still get through.
    let at = address.to_string();
    let (code, status, stderr) = orrery(&["status", "--connect", &at]);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(status.contains("rejected_connections"), "{status}");
    let (code, _, stderr) = orrery(&["ring", "--connect", &at]);
    assert_eq!(code, Some(0), "{stderr}");
    let (code, _, stderr) = orrery(&["get", "k", "--connect", &at]);
    assert_eq!(code, Some(4));
    assert!(stderr.contains("max number of clients reached"), "{stderr}");
    // So does a peer.
    let client = local(port + 1).to_string();
    let peer = local(port + 10_001).to_string();
    let join = local(port + 10_000).to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--join", &join];
    let mut joiner = Process::start("joiner", &args.map(String::from));
    assert_eq!(wait_until_ready(&mut joiner), "n2");
    // Admitted clients are still served.
    for client in &served {
        let mut client = client.try_clone().unwrap();
        let mut rest = [0; 4];
        client.read_exact(&mut rest).unwrap();
        assert_eq!(ask(&client, "GET k\r\n"), ["v"]);
    }
    let refused = node.log().lines().filter(|line| line.contains("rejected a client")).count();
    assert!((1..200).contains(&refused), "{refused} lines");
}

#[test]
fn descriptor_exhaustion_is_logged_and_the_node_recovers() {
    let (mut node, port) = start_with_file_limit(256);
    let client = stream(local(port));
    assert_eq!(ask(&client, "SET a 1\r\n"), ["+OK"]);
    // Lower the limit below the 256 that the node planned for at startup.
    let limit = |current| Rlimit { current: Some(current), maximum: Some(256) };
    prlimit(Some(node.id()), Resource::Nofile, limit(64)).unwrap();
    let mut served = Vec::new();
    let mut rejected = 0;
    while rejected < 20 {
        let mut client = stream(local(port));
        let _ = client.write_all(b"PING\r\n");
        let mut reply = [0; 7];
        client.read_exact(&mut reply).expect("a reply");
        match &reply {
            b"+PONG\r\n" => served.push(client),
            _ => {
                assert_eq!(read_all(&client), b"x number of clients reached\r\n");
                rejected += 1;
            }
        }
        assert!(served.len() < 200, "the limit had no effect");
    }
    node.logs("failed to accept a connection port=client error=Too many open files");
    assert_eq!(ask(&client, "GET a\r\n"), ["1"], "admitted clients are still served");
    prlimit(Some(node.id()), Resource::Nofile, limit(256)).unwrap();
    eventually("new clients are admitted again", || {
        let mut stream = stream(local(port));
        stream.write_all(b"PING\r\n").ok()?;
        let mut reply = [0; 7];
        stream.read_exact(&mut reply).ok()?;
        (&reply == b"+PONG\r\n").then_some(())
    });
    node.signal(Signal::TERM);
    assert!(node.wait().success());
}

#[test]
fn too_low_a_file_limit_is_rejected_at_startup() {
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let args = ["serve", "--client", &client, "--peer", &peer].map(String::from);
    let mut node = Process::start_with_files("without files", 32, &args);
    assert_eq!(node.wait().code(), Some(1));
    let log = node.log();
    assert!(log.contains("the open-file limit is 32"), "{log}");
    assert!(log.contains("at least 64"), "{log}");
}

#[test]
fn silent_peer_connections_do_not_starve_clients() {
    let (node, port) = start_with_file_limit(96);
    let silent: Vec<TcpStream> = (0..300).map(|_| stream(local(port + 10_000))).collect();
    node.logs("too many pending handshakes");
    let mut client = tests::cluster::connect(local(port));
    let () = client.set("a", 1).unwrap();
    for stream in silent {
        assert_eq!(read_all(&stream), b"");
    }
}
