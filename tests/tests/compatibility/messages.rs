//! Golden bytes of the peer protocol: complete frames, with their lengths and checksums.

use kv::{
    core::{
        message::{
            Body, KeyAnswer, KeyRequest, Message, Offer, Paxos, PulledPage, Range, RangeDiff,
            ShardBody, SlotPull, SlotsAnswer, SlotsRequest, TopologyBody, Want,
        },
        record::{Listed, Version},
        ring::ClusterId,
        time::{Micros, Timestamp},
        types::{Epoch, Key, NodeId, OpId, Slot},
    },
    wire::{self, Greeting, Hello, Join, Purpose, Refusal, Welcome},
};

use crate::{
    golden::{Samples, check, samples, wrap},
    values::*,
};

const OP: OpId = OpId { shard: 130, sequence: (7 << 44) + 5 };
const CLUSTER: ClusterId = ClusterId(0x1122_3344_5566_7788);
const DIGEST: u64 = 0xfedc_ba98_7654_3210;

fn versions() -> Vec<(Key, Version)> {
    keys().into_iter().map(|key| (key, VERSION)).collect()
}

fn range() -> Range {
    Range { slot: SLOT, after: Some(key("a")), upto: Some(key("z")), versions: versions() }
}

fn key_requests() -> Samples<KeyRequest> {
    let write = |again, record| KeyRequest::Write {
        op: OP,
        again,
        key: key("k"),
        record,
        sure_upto: HORIZON,
    };
    samples!(KeyRequest {
        Write => [write(false, record()), write(true, expiring()), write(false, tombstone())],
        Read => [KeyRequest::Read { op: OP, key: key("k") }],
    })
}

fn key_answers() -> Samples<KeyAnswer> {
    samples!(KeyAnswer {
        Written => [
            KeyAnswer::Written { op: OP, again: true, newer: None },
            KeyAnswer::Written { op: OP, again: false, newer: Some(VERSION) },
        ],
        Found => [
            KeyAnswer::Found { op: OP, record: None, horizon: HORIZON },
            KeyAnswer::Found { op: OP, record: Some(record()), horizon: Timestamp(0) },
        ],
        TooLate => [KeyAnswer::TooLate { op: OP }],
        Fenced => [KeyAnswer::Fenced { op: OP }],
    })
}

fn offers() -> Samples<Offer> {
    samples!(Offer { Whole => [Offer::Whole(SLOT, DIGEST)], Some => [Offer::Some(range())] })
}

fn slots_requests() -> Samples<SlotsRequest> {
    let unbounded = Range { slot: Slot(1), after: None, upto: None, versions: Vec::new() };
    let lack = SlotPull { slot: SLOT, after: Some(key("a")), digest: DIGEST, begun: 133 };
    samples!(SlotsRequest {
        Compare => [SlotsRequest::Compare { shards: 131, pass: 132 }],
        Groups => [SlotsRequest::Groups {
            shards: 131, pass: 132, part: 133, parts: 134, groups: vec![DIGEST, 0],
        }],
        Versions => [SlotsRequest::Versions { pass: 132, ranges: vec![range(), unbounded] }],
        Pull => [SlotsRequest::Pull { lacks: vec![lack] }],
        Offer => [SlotsRequest::Offer { offers: vec![Offer::Whole(SLOT, 1), Offer::Some(range())] }],
        Tombstones => [SlotsRequest::Tombstones { round: 135, slots: vec![(SLOT, versions())] }],
        Collect => [SlotsRequest::Collect { slots: vec![(SLOT, versions())] }],
        Hints => [SlotsRequest::Hints { records: records() }],
        List => [SlotsRequest::List { op: OP, slot: SLOT, from: 70_000 }],
    })
}

fn slots_answers() -> Samples<SlotsAnswer> {
    let Range { slot, after, upto, .. } = range();
    let compared = RangeDiff {
        slot,
        after: after.clone(),
        upto: upto.clone(),
        is_last: true,
        records: records(),
        want: keys(),
    };
    let want = Want { slot, after: after.clone(), upto, differs: true, keys: keys() };
    let part =
        PulledPage { slot, after, records: records(), is_last: true, horizon: HORIZON, begun: 133 };
    let listed = Listed {
        keys: vec![(key("a"), VERSION, true), (key("b"), VERSION, false)],
        next: Some(70_000),
        horizon: HORIZON,
    };
    samples!(SlotsAnswer {
        Digest => [SlotsAnswer::Digest { pass: 132, part: 133, parts: 134, digest: DIGEST }],
        Differ => [SlotsAnswer::Differ {
            pass: 132, part: 133, parts: 134, groups: vec![1, 200], slots: vec![(SLOT, DIGEST, 135)],
        }],
        Newer => [SlotsAnswer::Newer { pass: 132, parts: vec![compared] }],
        Pulled => [SlotsAnswer::Pulled { of: (133, 134), parts: vec![part] }],
        Wanted => [SlotsAnswer::Wanted { wants: vec![want] }],
        Held => [SlotsAnswer::Held { round: 135, slots: vec![(SLOT, keys())] }],
        Taken => [SlotsAnswer::Taken { versions: versions() }],
        Listed => [SlotsAnswer::Listed { op: OP, listed }],
    })
}

fn shard_bodies() -> Samples<ShardBody> {
    let request = |request| ShardBody::SlotsRequest { shard: 129, request };
    let answer = |answer| ShardBody::SlotsAnswer { shard: 129, answer };
    let own = samples!(ShardBody {
        KeyAnswer => [ShardBody::KeyAnswer(KeyAnswer::Fenced { op: OP })],
        SlotsRequest => [request(SlotsRequest::Compare { shards: 1, pass: 2 })],
        SlotsAnswer => [answer(SlotsAnswer::Taken { versions: Vec::new() })],
        Delta => [ShardBody::Delta { slot: SLOT, records: records() }],
        Probe => [ShardBody::Probe { shard: 129, sent: Micros(5_000_000) }],
        ProbeReply => [ShardBody::ProbeReply { shard: 129, sent: Micros(5_000_000), now: HORIZON }],
    });
    [
        own,
        wrap(key_answers(), ShardBody::KeyAnswer),
        wrap(slots_requests(), request),
        wrap(offers(), |offer| request(SlotsRequest::Offer { offers: vec![offer] })),
        wrap(slots_answers(), answer),
    ]
    .concat()
}

fn topology_bodies() -> Samples<TopologyBody> {
    let own = samples!(TopologyBody {
        Paxos => [TopologyBody::Paxos(Paxos::Prepare { ballot: HIGHER_BALLOT })],
        Synced => [TopologyBody::Synced],
        RingRequest => [TopologyBody::RingRequest],
        Ring => [TopologyBody::Ring(ring())],
        IsNewest => [TopologyBody::IsNewest { era: 136 }],
        Newest => [TopologyBody::Newest { era: 136 }],
    });
    let paxos = samples!(Paxos {
        Prepare => [Paxos::Prepare { ballot: BALLOT }],
        Promise => [
            Paxos::Promise { ballot: BALLOT, accepted: None },
            Paxos::Promise { ballot: HIGHER_BALLOT, accepted: Some((BALLOT, ring())) },
        ],
        Accept => [Paxos::Accept { ballot: BALLOT, ring: ring() }],
        Accepted => [Paxos::Accepted { ballot: BALLOT }],
        Refused => [Paxos::Refused { ballot: BALLOT, promised: HIGHER_BALLOT }],
    });
    [own, wrap(paxos, TopologyBody::Paxos)].concat()
}

/// Returns a tagged message with one byte of content. Tests beside each kind pin the bytes of its content.
fn tagged(tag: u8) -> Body {
    wire::decode(&[3, 3, 0, tag, 9]).unwrap()
}

fn messages() -> Samples<Message> {
    let own = samples!(Body {
        KeyRequest => [Body::KeyRequest(KeyRequest::Read { op: OP, key: key("") })],
        Shard => [Body::Shard(ShardBody::Probe { shard: 1, sent: Micros(2) })],
        Topology => [Body::Topology(TopologyBody::Synced)],
        Swim => [Body::Swim(vec![1, 200, 3])],
        Register => [tagged(1)],
        Script => [tagged(2)],
        Batch => [tagged(3)],
        BatchAck => [tagged(4)],
        Latency => [tagged(5)],
        RegisterBundle => [tagged(6)],
        HybridTime => [tagged(7)],
    });
    let bodies = [
        own,
        wrap(key_requests(), Body::KeyRequest),
        wrap(shard_bodies(), Body::Shard),
        wrap(topology_bodies(), Body::Topology),
    ];
    wrap(bodies.concat(), |body| Message { epoch: Epoch(200), body })
}

fn greetings() -> Samples<Greeting> {
    let address = || "peer:17001".to_string();
    let client = || "client:7001".to_string();
    let join = |cluster| Join { cluster, address: address(), client: client(), instance: DIGEST };
    let hello = Hello {
        cluster: CLUSTER,
        from: NodeId(130),
        to: NodeId(131),
        instance: DIGEST,
        address: address(),
        client: client(),
    };
    let purposes = samples!(Purpose {
        Link => [Purpose::Link(hello)],
        Join => [Purpose::Join(join(None)), Purpose::Join(join(Some(CLUSTER)))],
        Form => [Purpose::Form(CLUSTER)],
    });
    wrap(purposes, |purpose| {
        let version = if matches!(purpose, Purpose::Form(_)) { 16 } else { 23 };
        Greeting::new(version, purpose)
    })
}

fn welcomes() -> Samples<Welcome> {
    let own = samples!(Welcome {
        Accepted => [Welcome::Accepted(DIGEST)],
        Refused => [Welcome::Refused(Refusal::Protocol(300))],
        Member => [Welcome::Member(ring())],
        Wait => [Welcome::Wait],
    });
    let refusals = samples!(Refusal {
        NotOrrery => [Refusal::NotOrrery],
        Protocol => [Refusal::Protocol(16)],
        Cluster => [Refusal::Cluster(CLUSTER)],
        Identity => [Refusal::Identity],
        Restarted => [Refusal::Restarted],
        Full => [Refusal::Full("full".into())],
        Address => [Refusal::Address("address".into())],
        NotAMember => [Refusal::NotAMember],
        Unreachable => [Refusal::Unreachable("unreachable".into())],
        GivenUp => [Refusal::GivenUp],
    });
    [own, wrap(refusals, Welcome::Refused)].concat()
}

fn frame_of(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode(value, &mut bytes);
    bytes
}

/// The payload of a buffer that holds exactly one frame.
fn payload(bytes: &[u8]) -> &[u8] {
    let (payload, length) = wire::frame(bytes).unwrap().unwrap();
    assert_eq!(length, bytes.len());
    payload
}

#[test]
fn every_peer_message_has_its_released_bytes() {
    let mut frames = wrap(messages(), |message| vec![message]);
    let topology = |epoch, body| Message { epoch: Epoch(epoch), body: Body::Topology(body) };
    let several = vec![topology(1, TopologyBody::Synced), topology(2, TopologyBody::RingRequest)];
    frames.push(("several-in-one-frame".into(), several));
    let encode = |messages: &Vec<Message>| {
        let mut bytes = Vec::new();
        wire::encode_messages(messages, &mut bytes);
        bytes
    };
    let decode = |bytes: &[u8]| wire::decode_messages(payload(bytes)).unwrap();
    check(include_str!("golden/messages.txt"), &frames, encode, decode);
}

#[test]
fn every_greeting_has_its_released_bytes() {
    let decode = |bytes: &[u8]| wire::decode_greeting(payload(bytes)).unwrap().0;
    check(include_str!("golden/greetings.txt"), &greetings(), frame_of, decode);
}

#[test]
fn every_handshake_reply_has_its_released_bytes() {
    let decode = |bytes: &[u8]| wire::decode(payload(bytes)).unwrap();
    check(include_str!("golden/welcomes.txt"), &welcomes(), frame_of, decode);
}
