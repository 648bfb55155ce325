//! Pipelines through a cluster: batched replication, and commands that wait for their key.

use std::io::Write as _;

use rustix::process::Signal;
use tests::{
    cluster::{Cluster, ask, read_all},
    process::eventually,
};

#[test]
fn alternating_pipelines_read_their_own_writes_in_order() {
    // Each coordinator is a replica of only some keys.
    let cluster = Cluster::start(5, &["--replication", "3", "--request-timeout", "10s"]);
    for node in 0..3 {
        cluster.session(node).wait_for("SET ready 1", "OK");
    }
    let client = |node: u16, mut connection: redis::Connection| {
        let mut pipeline = redis::pipe();
        let mut expected = Vec::new();
        // Each key comes up again while its earlier commands are in flight.
        for number in 0..300 {
            let key = format!("{node}:{}", number % 70);
            pipeline.set(&key, number).ignore().get(&key);
            expected.push(number);
        }
        assert_eq!(pipeline.query::<Vec<u32>>(&mut connection).unwrap(), expected);
    };
    std::thread::scope(|scope| {
        for node in 0..3 {
            let connection = cluster.connect(node);
            scope.spawn(move || client(node, connection));
        }
    });
    cluster.session(2).expect(&[("GET 0:19", "299"), ("GET 1:20", "230")]);
}

#[test]
fn command_that_waits_for_its_key_does_not_hold_up_other_keys() {
    let args = ["--replication", "1", "--evict-after", "0", "--request-timeout", "60s"];
    let cluster = Cluster::start(2, &args);
    let mut observer = cluster.session(0);
    let is_local = |key: &String| {
        let before = observer.ask("INFO keyspace");
        observer.wait_for(&format!("SET {key} old"), "OK");
        observer.ask("INFO keyspace") != before
    };
    let (local, remote): (Vec<_>, Vec<_>) = (0..20).map(|n| format!("k{n}")).partition(is_local);
    let local = &local[0];
    let remote = &remote[0];
    cluster.nodes[1].signal(Signal::STOP);
    let mut stream = cluster.stream(0);
    write!(stream, "SET {remote} new\r\nGET {remote}\r\nSET {local} new\r\n").unwrap();
    let read = format!("GET {local}");
    eventually("the last command runs", || (observer.ask(&read) == "new").then_some(()));
    stream.set_nonblocking(true).unwrap();
    assert!(stream.peek(&mut [0]).is_err(), "no reply overtakes that of the first command");
}

/// Starts two nodes, and stops the second, so that no write completes. At QUORUM, the first still stores each.
fn stalled_cluster() -> Cluster {
    let args = ["--evict-after", "0", "--request-timeout", "60s", "--default-write", "quorum"];
    let cluster = Cluster::start(2, &args);
    cluster.session(0).wait_for("SET k old", "OK");
    cluster.nodes[1].signal(Signal::STOP);
    cluster
}

#[test]
fn deadline_of_a_parked_command_starts_when_it_is_sent() {
    let cluster = stalled_cluster();
    let commands = "CONSISTENCY READ one\nCLIENT DEADLINE 50\nSET k 1\nSET k 2\nGET k\n";
    let replies = ask(&cluster.stream(0), commands);
    assert!(replies[2..4].iter().all(|reply| reply.starts_with("-TIMEOUT")), "{replies:?}");
    assert_eq!(replies[4], "2");
}

#[test]
fn killed_connection_starts_no_parked_command() {
    let cluster = stalled_cluster();
    let mut victim = cluster.stream(0);
    let mut operator = cluster.session(0);
    let id = ask(&victim, "CLIENT ID\n").remove(0);
    write!(victim, "SET k 1\r\nSET k 2\r\nSET k 3\r\n").unwrap();
    operator.expect(&[("CONSISTENCY READ one", "OK")]);
    operator.wait_for("GET k", "1");
    operator.expect(&[(&format!("CLIENT KILL ID {}", &id[1..]), "1")]);
    cluster.nodes[1].signal(Signal::CONT);
    let replies = String::from_utf8(read_all(&victim)).unwrap();
    assert_eq!(replies.matches("-ERR the connection was killed").count(), 2, "{replies}");
    operator.expect(&[("GET k", "1")]);
}
