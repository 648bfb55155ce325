//! The first ring: its tokens, and the agreement on it between founders.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

use kv::{
    core::{
        canonical,
        ring::{ClusterId, RING_SIZE, Ring},
    },
    wire::{self, Greeting, Purpose, Refusal, Welcome},
};
use tests::{
    cluster::{Cluster, consecutive_ports, local},
    process::{Process, TEST_TIMEOUT, eventually},
    rings::{ask, ring, wait_for_members},
};

/// Returns the number of slots of each member, by id.
fn shares(cluster: &Cluster) -> BTreeMap<String, u64> {
    let ring = ring(0, cluster).unwrap();
    let mut shares = BTreeMap::new();
    for member in ring["members"].as_array().unwrap() {
        shares.insert(member["id"].as_str().unwrap().into(), member["slots"].as_u64().unwrap());
    }
    shares
}

#[test]
fn leave_of_a_founder_is_shared_by_all_the_others() {
    let cluster = Cluster::start(4, &["--replication", "1"]);
    let before = shares(&cluster);

    ask(&cluster, 0, &["leave", "n3"]);
    wait_for_members(&cluster, 0, &["n1", "n2", "n4"]);

    for (id, slots) in shares(&cluster) {
        let gain = slots as f64 / before[&id] as f64 - 1.0;
        assert!((0.2..0.5).contains(&gain), "{id} gains {gain}");
    }
}

/// Three founders with R = 1. The first is a process, and mocks stand for the others.
struct Founders {
    client: String,
    peers: Vec<String>,
    mocks: [TcpListener; 2],
}

impl Founders {
    fn new() -> Self {
        let port = consecutive_ports(2);
        let mocks = [(); 2].map(|()| TcpListener::bind(local(0)).unwrap());
        let mut peers = vec![local(port + 1).to_string()];
        peers.extend(mocks.iter().map(|mock| mock.local_addr().unwrap().to_string()));
        Self { client: local(port).to_string(), peers, mocks }
    }

    /// Returns the id of the cluster that they form under this name.
    fn cluster(&self, name: &str) -> ClusterId {
        let ring = Ring::form(&self.peers, 1, RING_SIZE).unwrap().named(name).unwrap();
        ring.with_spread_tokens().cluster()
    }

    /// Starts the first founder. The others answer its probes as members of these clusters.
    fn start_beside(&self, clusters: [ClusterId; 2]) -> Process {
        // A probe times out soon, so each mock blocks on a thread of its own. It ends after one probe.
        let mut answers = Vec::new();
        for (mock, cluster) in self.mocks.iter().zip(clusters) {
            let mock = mock.try_clone().unwrap();
            answers.push(thread::spawn(move || answer_probe(&mock, cluster)));
        }

        let list = self.peers.join(",");
        let mut args = vec!["serve", "--in-memory", "--replication", "1"];
        args.extend(["--client", &self.client, "--peer", &self.peers[0]]);
        args.extend(["--initial-cluster", &list]);
        let process = Process::start("n1", &Vec::from_iter(args.into_iter().map(String::from)));

        eventually("the probes", || {
            answers.iter().all(|answer| answer.is_finished()).then_some(())
        });
        for answer in answers {
            answer.join().unwrap();
        }
        process
    }

    /// Returns the cluster id with which the first founder opens a link.
    fn cluster_of_link(&self) -> ClusterId {
        self.mocks[0].set_nonblocking(true).unwrap();
        let (link, _) = eventually("a link", || self.mocks[0].accept().ok());
        link.set_nonblocking(false).unwrap();
        let Purpose::Link(hello) = read_purpose(&link) else { panic!("expected a link") };
        hello.cluster
    }
}

fn read_purpose(mut from: &TcpStream) -> Purpose {
    from.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let mut header = [0; 4];
    from.read_exact(&mut header).unwrap();
    let mut payload = vec![0; u32::from_le_bytes(header) as usize];
    from.read_exact(&mut payload).unwrap();

    let (Greeting { purpose, .. }, _) = canonical::take(&payload).unwrap();
    purpose
}

/// Answers the next probe as a member of `cluster` does.
fn answer_probe(mock: &TcpListener, cluster: ClusterId) {
    let (mut connection, _) = mock.accept().unwrap();
    let reply = if read_purpose(&connection) == Purpose::Form(cluster) {
        Welcome::Accepted(1)
    } else {
        Welcome::Refused(Refusal::Cluster(cluster))
    };

    let mut bytes = Vec::new();
    wire::encode(&reply, &mut bytes);
    connection.write_all(&bytes).unwrap();
}

#[test]
fn late_founder_starts_beside_the_running_ones() {
    let founders = Founders::new();
    let _process = founders.start_beside([founders.cluster(""); 2]);
    assert_eq!(founders.cluster_of_link(), founders.cluster(""));
}

#[test]
fn late_founder_refuses_if_another_is_in_another_cluster() {
    let founders = Founders::new();
    let mut process = founders.start_beside([founders.cluster(""), founders.cluster("other")]);
    assert_eq!(process.wait().code(), Some(1));
    process.logs("belongs to another cluster");
}
