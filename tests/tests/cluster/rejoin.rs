//! Rejoins and late joins: into a cluster that has grown, over a broken network, and via a node that is about to join
//! another cluster.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
};

use kv::{
    core::{
        message::{Body, Message, TopologyBody},
        ring::{RING_SIZE, Ring},
        types::{Epoch, NodeId},
    },
    wire::{self, Hello, Join, Purpose, Refusal, Welcome},
};
use redis::Commands as _;
use tests::{
    cluster::{Cluster, consecutive_ports, local, stream},
    mock_peer,
    process::{Process, TEST_TIMEOUT, eventually},
    rings::{ask, assert_filled, fill, wait_for_members, wait_until_ready},
};

/// The client address that mock peers advertise.
const CLIENT: &str = "127.0.0.1:1";

/// Writes the frames that `encode` produces.
fn write(mut to: &TcpStream, encode: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    to.write_all(&bytes).unwrap();
}

fn send_handshake(to: &TcpStream, purpose: Purpose) {
    write(to, |bytes| *bytes = mock_peer::greeting(purpose));
}

fn welcome(to: &TcpStream, welcome: &Welcome) {
    write(to, |bytes| wire::encode(welcome, bytes));
}

/// Reads the payload of the next frame.
fn frame(mut from: &TcpStream) -> Vec<u8> {
    let mut header = [0; 4];
    from.read_exact(&mut header).unwrap();
    let mut content = vec![0; u32::from_le_bytes(header) as usize];
    from.read_exact(&mut content).unwrap();
    content
}

/// Reads a join request, and returns its purpose.
fn purpose(from: &TcpStream) -> Purpose {
    mock_peer::join_request(&frame(from)).unwrap()
}

/// Reads the reply to a handshake.
fn read_welcome(from: &TcpStream) -> Welcome {
    wire::decode(&frame(from)).unwrap()
}

/// Sends a member a join request for a process at `address`. Returns the member's decision.
fn request_join(member: SocketAddr, address: &str, instance: u64) -> Welcome {
    let link = stream(member);
    let address = address.to_string();
    send_handshake(
        &link,
        Purpose::Join(Join { cluster: None, address, client: CLIENT.into(), instance }),
    );
    let reply = read_welcome(&link);
    assert!(matches!(reply, Welcome::Accepted(_)), "{reply:?}");
    read_welcome(&link)
}

/// Waits for the next connection.
fn accept(listener: &TcpListener) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let (stream, _) = eventually("a connection", || match listener.accept() {
        Ok(accepted) => Some(accepted),
        Err(reason) if reason.kind() == ErrorKind::WouldBlock => None,
        Err(reason) => panic!("{reason}"),
    });
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream
}

/// Accepts the next link, as the process with this instance id.
fn accept_link(listener: &TcpListener, instance: u64) -> TcpStream {
    let link = accept(listener);
    frame(&link);
    write(&link, |bytes| *bytes = mock_peer::linked(instance));
    link
}

/// Binds an address, retrying while its previous listener still holds it.
fn listen_again(address: &str) -> TcpListener {
    eventually("the address is free", || TcpListener::bind(address).ok())
}

#[test]
fn restarted_sole_initial_member_rejoins_the_grown_cluster() {
    let mut cluster = Cluster::start(1, &[]);
    let mut others: Vec<Process> = (1..3).map(|number| cluster.joiner(number, 0)).collect();
    for process in others.iter_mut() {
        drop(wait_until_ready(process));
    }
    wait_for_members(&cluster, 0, &["n1", "n2", "n3"]);
    fill(&cluster, 0, 1_000);
    cluster.nodes[0].kill();
    let mut restarted = cluster.process(0);
    // A process that joins via the restarted node must end up in the real cluster, not in a new ring of the two.
    let mut late = cluster.joiner(3, 0);
    let mut ids = [wait_until_ready(&mut restarted), wait_until_ready(&mut late)];
    ids.sort_unstable();
    assert_eq!(ids, ["n4", "n5"], "the restarted node must not serve as n1");
    let log = restarted.log();
    assert!(log.contains("n1 is alone in its first ring"), "{log}");
    assert!(!log.contains("serving clients node=n1 "), "{log}");
    for node in 0..4 {
        wait_for_members(&cluster, node, &["n2", "n3", "n4", "n5"]);
        assert_filled(&mut cluster.connect(node), 1_000);
    }
}

#[test]
fn unreachable_joiner_is_rejected_temporarily_and_own_address_permanently() {
    let cluster = Cluster::start(1, &[]);
    let member = cluster.peer_address(0);
    let address = local(consecutive_ports(1)).to_string();
    let Welcome::Refused(refusal) = request_join(member, &address, 7) else {
        panic!("an address with no listener was accepted");
    };
    assert!(
        matches!(&refusal, Refusal::Unreachable(reason) if reason.contains(&address)),
        "{refusal:?}"
    );
    assert!(!refusal.is_final());
    let Welcome::Refused(refusal) = request_join(member, &member.to_string(), 7) else {
        panic!("the member's own address was accepted");
    };
    assert!(matches!(refusal, Refusal::Address(_)), "{refusal:?}");
    assert!(refusal.is_final(), "{refusal:?}");
    let _listener = listen_again(&address);
    let Welcome::Member(ring) = request_join(member, &address, 7) else {
        panic!("a reachable address was rejected");
    };
    assert!(ring.members().values().any(|member| member.address == address));
}

#[test]
fn joiner_retries_until_a_final_refusal() {
    let member = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let seed = member.local_addr().unwrap().to_string();
    let args = ["serve", "--client", &client, "--peer", &peer, "--join", &seed];
    let mut process = Process::start("joiner", &args.map(String::from));
    let refuse = |refusal| {
        let link = accept(&member);
        assert!(matches!(purpose(&link), Purpose::Join(join) if join.address == peer));
        welcome(&link, &Welcome::Refused(refusal));
    };
    refuse(Refusal::Unreachable("not from here".into()));
    process.logs("error=\"not from here\"");
    refuse(Refusal::Address("never".into()));
    process.logs("rejected the join: never");
    assert_eq!(process.wait().code(), Some(1));
}

#[test]
fn joiner_contacts_all_seeds_concurrently() {
    let members = [0, 1].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let port = consecutive_ports(1);
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    let all = members.each_ref().map(|member| member.local_addr().unwrap().to_string()).join(",");
    let args = ["serve", "--client", &client, "--peer", &peer, "--join", &all];
    let mut process = Process::start("joiner", &args.map(String::from));
    // The first member never replies.
    let paused = accept(&members[0]);
    assert!(matches!(purpose(&paused), Purpose::Join(_)));
    let link = accept(&members[1]);
    assert!(matches!(purpose(&link), Purpose::Join(_)));
    paused.set_nonblocking(true).unwrap();
    let read_result = (&paused).read(&mut [0; 64]);
    let is_still_open =
        read_result.as_ref().is_err_and(|reason| reason.kind() == ErrorKind::WouldBlock);
    assert!(is_still_open, "the joiner had already abandoned the first member: {read_result:?}");
    welcome(&link, &Welcome::Refused(Refusal::Full("there is no place".into())));
    assert_eq!(process.wait().code(), Some(1));
    assert!(process.log().contains("there is no place"), "{}", process.log());
}

/// Sends a ring request, which a member answers even for non-members.
fn request_ring(link: &TcpStream) {
    let message = Message { epoch: Epoch(0), body: TopologyBody::RingRequest.into() };
    write(link, |bytes| wire::encode_messages([&message], bytes));
}

#[test]
fn unreachable_non_member_is_redialed_on_its_next_message() {
    const INSTANCE: u64 = 7;
    let cluster = Cluster::start(2, &[]);
    let addresses: Vec<String> = (0..2).map(|n| cluster.peer_address(n).to_string()).collect();
    let first = Ring::form(&addresses, 3, RING_SIZE).unwrap();
    let address = local(consecutive_ports(1)).to_string();
    let listener = listen_again(&address);
    // The non-member sends over this link throughout.
    let link = stream(cluster.peer_address(0));
    let hello = Hello {
        cluster: first.cluster(),
        from: NodeId(9),
        to: NodeId(1),
        instance: INSTANCE,
        address: address.clone(),
        client: CLIENT.into(),
    };
    send_handshake(&link, Purpose::Link(hello));
    assert_eq!(frame(&link)[0], mock_peer::LINKED);
    let assert_gets_reply = |listener: &TcpListener| {
        request_ring(&link);
        let reply_link = accept_link(listener, INSTANCE);
        reply_link.set_read_timeout(Some(TEST_TIMEOUT / 100)).unwrap();
        // Keep sending: messages queued before the connection was up may be dropped as stale.
        eventually("a reply", || {
            request_ring(&link);
            reply_link.peek(&mut [0]).ok()
        });
        reply_link.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        let messages = wire::decode_messages(&frame(&reply_link)).unwrap();
        assert!(
            messages
                .iter()
                .any(|message| matches!(message.body, Body::Topology(TopologyBody::Ring(_))))
        );
    };
    assert_gets_reply(&listener);
    drop(listener);
    cluster.nodes[0].logs("non-member is unreachable; not reconnecting");
    assert_gets_reply(&listen_again(&address));
}

#[test]
fn node_joining_another_cluster_admits_no_joiner() {
    let alone = Cluster::start(1, &[]);
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    ask(&alone, 0, &["join", &elsewhere.local_addr().unwrap().to_string(), "--no-wait"]);
    let join_link = accept(&elsewhere);
    let own = alone.peer_address(0).to_string();
    assert!(matches!(purpose(&join_link), Purpose::Join(join) if join.address == own));
    welcome(&join_link, &Welcome::Accepted(1));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let late = || request_join(alone.peer_address(0), &address, 7);
    assert_eq!(late(), Welcome::Wait);
    // The other cluster rejects the node, so it stays in its own ring.
    welcome(&join_link, &Welcome::Refused(Refusal::Full("there is no place".into())));
    alone.nodes[0].logs("there is no place");
    let () = alone.connect(0).set("a", "b").unwrap();
    eventually("the join is accepted", || matches!(late(), Welcome::Member(_)).then_some(()));
}
