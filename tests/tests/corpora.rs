//! The fuzz targets without a fuzzer: corpus replay, random inputs, and mutations of valid encodings.

use std::{fs, path::Path};

use kv::{
    core::{
        message::{
            Body, KeyAnswer, KeyRequest, Message, Offer, Paxos, Range, RangeDiff, ShardBody,
            SlotsAnswer, SlotsRequest, TopologyBody, Want,
        },
        record::{Listed, Record, Version},
        ring::{RING_SIZE, Ring},
        time::{Micros, Timestamp},
        types::{Ballot, Epoch, Key, NodeId, OpId, Slot, Value},
    },
    wire::{self, Greeting, Hello, Join, Purpose},
};
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

#[test]
fn every_corpus_file_passes_its_target() {
    let corpora = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    for (name, body) in tests::fuzz::TARGETS.into_iter().chain([("acl", tests::fuzz::acl as _)]) {
        let directory = corpora.join(name);
        let mut files: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        assert!(!files.is_empty(), "{} is empty", directory.display());
        for file in files {
            println!("{}", file.display());
            body(&fs::read(&file).unwrap());
        }
    }
}

/// Runs a target on `runs` random inputs from a fixed seed.
fn run_random_inputs(target: fn(&[u8]), runs: u32) {
    let mut random = ChaCha8Rng::seed_from_u64(14);
    for _ in 0..runs {
        let mut data = vec![0; random.random_range(1..400)];
        random.fill_bytes(&mut data);
        // Print a failing input, so that it can be added to the corpus.
        let outcome = std::panic::catch_unwind(|| target(&data));
        assert!(outcome.is_ok(), "{data:?}");
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn corrupt_journals_are_recovered_or_rejected() {
    run_random_inputs(tests::fuzz::journal, 600);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn random_changes_yield_valid_ring_transitions() {
    run_random_inputs(tests::fuzz::ring, 200);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn mutated_acl_files_are_rejected_or_list_as_themselves() {
    let valid = include_bytes!("../../fuzz/corpus/acl/every-rule");
    let mut random = ChaCha8Rng::seed_from_u64(14);
    for _ in 0..5_000 {
        let mut data = valid.to_vec();
        for _ in 0..random.random_range(1..4) {
            let other = valid[random.random_range(0..valid.len())];
            let byte = if random.random_bool(0.5) { other } else { random.random() };
            data[random.random_range(0..valid.len())] = byte;
        }
        tests::fuzz::acl(&data);
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn pipeline_replies_match_sequential_execution() {
    run_random_inputs(tests::fuzz::session, 400);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn random_input_campaign_passes() {
    run_random_inputs(tests::fuzz::journal, 6_000);
    run_random_inputs(tests::fuzz::ring, 2_000);
    run_random_inputs(tests::fuzz::session, 2_000);
}

/// Returns the payload of the single frame that `encode` produces.
fn frame_payload(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    let (frame_payload, used) = wire::frame(&bytes).unwrap().expect("a frame");
    assert_eq!(used, bytes.len());
    frame_payload.to_vec()
}

/// Returns the frame payload of these messages, without the checksum.
fn message_payload(messages: &[Message]) -> Vec<u8> {
    let sealed = frame_payload(|out| wire::encode_messages(messages, out));
    sealed[..sealed.len() - 4].to_vec()
}

fn ring() -> Ring {
    let addresses: Vec<String> = (1..=3).map(|node| format!("node{node}:17001")).collect();
    Ring::form(&addresses, 3, 8).unwrap()
}

fn messages() -> Vec<Message> {
    let op = OpId { shard: 3, sequence: 300 };
    let version = Version { timestamp: Timestamp::from_micros(1_000_000), node: NodeId(2) };
    let record = |text: Option<&str>| Record { version, value: text.map(Value::trusted) };
    let key = || Key::trusted("é{tag}");
    let ballot = Ballot { round: 1, node: NodeId(2) };
    let range =
        Range { slot: Slot(1), after: None, upto: Some(key()), versions: vec![(key(), version)] };
    let compared = RangeDiff {
        slot: Slot(1),
        after: None,
        upto: Some(key()),
        is_last: false,
        records: vec![(key(), record(Some("newer")))],
        want: vec![Key::trusted("")],
    };
    let want =
        Want { slot: Slot(1), after: None, upto: Some(key()), differs: false, keys: vec![key()] };
    let slots = vec![(Slot(257), u64::MAX, 300)];
    let ask = |request| ShardBody::SlotsRequest { shard: 0, request }.into();
    let answer = |answer| ShardBody::SlotsAnswer { shard: 0, answer }.into();
    let keys = vec![(key(), version, true)];
    let horizon = version.timestamp;
    let listed = Listed { keys, next: Some(u32::MAX), horizon };
    let bodies: [Body; 29] = [
        KeyRequest::Write {
            op,
            again: false,
            key: key(),
            record: record(Some("value")),
            sure_upto: Timestamp(0),
        }
        .into(),
        KeyRequest::Write {
            op,
            again: true,
            key: key(),
            record: record(None),
            sure_upto: Timestamp(1),
        }
        .into(),
        KeyAnswer::Written { op, again: false, newer: Some(version) }.into(),
        KeyAnswer::Written { op, again: true, newer: None }.into(),
        KeyRequest::Read { op, key: key() }.into(),
        KeyAnswer::Found { op, record: Some(record(None)), horizon: Timestamp(0) }.into(),
        KeyAnswer::Fenced { op }.into(),
        KeyAnswer::TooLate { op }.into(),
        ask(SlotsRequest::Compare { shards: 8, pass: 1 }),
        answer(SlotsAnswer::Digest { pass: 1, part: 7, parts: 8, digest: u64::MAX }),
        ask(SlotsRequest::Groups { shards: 8, pass: 1, part: 7, parts: 8, groups: vec![0, 300] }),
        answer(SlotsAnswer::Differ { pass: 1, part: 7, parts: 8, groups: vec![1], slots }),
        ask(SlotsRequest::Versions { pass: 1, ranges: vec![range.clone()] }),
        ask(SlotsRequest::Offer {
            offers: vec![Offer::Whole(Slot(2), u64::MAX), Offer::Some(range)],
        }),
        answer(SlotsAnswer::Wanted { wants: vec![want] }),
        answer(SlotsAnswer::Newer { pass: 1, parts: vec![compared] }),
        ask(SlotsRequest::Tombstones { round: 1, slots: vec![(Slot(1), vec![(key(), version)])] }),
        ask(SlotsRequest::Collect { slots: vec![(Slot(1), vec![(key(), version)])] }),
        answer(SlotsAnswer::Held { round: 1, slots: vec![(Slot(1), vec![key()])] }),
        ask(SlotsRequest::List { op, slot: Slot(1), from: 300 }),
        answer(SlotsAnswer::Listed { op, listed }),
        ShardBody::Delta { slot: Slot(RING_SIZE - 1), records: vec![(key(), record(Some("")))] }
            .into(),
        ShardBody::Probe { shard: 0, sent: Micros(1) }.into(),
        ShardBody::ProbeReply { shard: 0, sent: Micros(1), now: version.timestamp }.into(),
        Paxos::Refused { ballot, promised: ballot }.into(),
        TopologyBody::RingRequest.into(),
        TopologyBody::Ring(ring().into()).into(),
        TopologyBody::IsNewest { era: 1 }.into(),
        TopologyBody::Newest { era: u64::MAX }.into(),
    ];
    bodies.into_iter().map(|body| Message { epoch: Epoch(1), body }).collect()
}

/// Returns a message with a bundle: a prepare, and an accept with one pending record and one applied batch.
fn bundle() -> Vec<u8> {
    let prepare = b"\x06\x02\x01\x04\x05\x02\x03";
    let accept = b"\x13\x04\x01\x04\x05\x02\x03\x06\x01\x01k\x07\x02\0\x01\x02\x03\x08\0\x09";
    let bytes = [&b"\x01\x03\x1e\0\x06\x02"[..], prepare, accept].concat();

    let parts = wire::messages(&bytes).unwrap()[0].unbatched().unwrap();
    assert_eq!(parts.iter().filter_map(kv::core::conditional::RegisterMessage::decode).count(), 2);
    bytes
}

/// Returns the seed corpus of the wire target, by file name: valid encodings and near misses.
fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let address = "h1:7000".to_string();
    let cluster = ring().cluster();
    let from = NodeId(1);
    let to = NodeId(2);
    let hello = Hello { cluster, from, to, instance: 3, address, client: "c:1".into() };
    let hello = frame_payload(|out| {
        wire::encode(&Greeting::new(wire::NEWEST_PROTOCOL, Purpose::Link(hello)), out)
    });
    let message_payload = |body| message_payload(&[Message { epoch: Epoch(1), body }]);
    let op = OpId { shard: 2, sequence: 1 };
    let key = Key::trusted("a");
    let read = message_payload(KeyRequest::Read { op, key: key.clone() }.into());
    let latest = Version { timestamp: Timestamp(u64::MAX), node: NodeId(1) };
    let record = Record { version: latest, value: Some(Value::trusted("v")) };
    let write = message_payload(
        KeyRequest::Write { op, again: false, key, record, sure_upto: Timestamp(0) }.into(),
    );
    // Re-encodes a one-byte varint in two bytes. Used on the protocol version after the magic bytes, and on an epoch.
    let overlong =
        |bytes: &[u8], at: usize| [&bytes[..at], &[bytes[at] | 0x80, 0], &bytes[at + 1..]].concat();
    vec![
        ("hello-longer-than-need-be", overlong(&hello, 4)),
        ("hello-with-a-tail", [&hello[..], &[0]].concat()),
        ("hello", hello),
        ("read-longer-than-need-be", overlong(&read, 0)),
        ("read", read),
        ("write-latest", write),
        ("bundle", bundle()),
        ("ring", frame_payload(|out| wire::encode(&ring(), out))),
        ("all-messages", self::message_payload(&messages())),
    ]
}

/// After a protocol change, run with `RENEW_SEEDS=1` to regenerate the files.
#[test]
fn wire_seed_corpus_matches_the_current_protocol() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus/wire");
    for (name, bytes) in seeds() {
        let file = directory.join(name);
        if std::env::var_os("RENEW_SEEDS").is_some() {
            fs::write(&file, &bytes).unwrap();
        }
        assert_eq!(fs::read(&file).unwrap(), bytes, "{name} is stale: rerun with RENEW_SEEDS=1");
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn wire_decoder_survives_any_truncation_or_bit_flip() {
    check_wire_mutations(&[0, 1, 2, 4, 8, 16, 32, 64, 128, u8::MAX]);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn wire_decoder_campaign_survives_any_byte_mutation() {
    check_wire_mutations(&Vec::from_iter(0..=u8::MAX));
}

/// Decodes each prefix of valid encodings, and each encoding with the bits of a mask flipped in one byte.
fn check_wire_mutations(masks: &[u8]) {
    let address = "node1:17001".to_string();
    let cluster = ring().cluster();
    let from = NodeId(1);
    let to = NodeId(2);
    let hello =
        Hello { cluster, from, to, instance: 3, address: address.clone(), client: "c:1".into() };
    let hello = Greeting::new(wire::NEWEST_PROTOCOL, Purpose::Link(hello));
    let join = Greeting::new(
        wire::NEWEST_PROTOCOL,
        Purpose::Join(Join { cluster: None, address, client: "c:1".into(), instance: 3 }),
    );
    let messages = messages();
    let encodings = [
        frame_payload(|out| wire::encode(&hello, out)),
        frame_payload(|out| wire::encode(&ring(), out)),
        message_payload(&messages),
        frame_payload(|out| wire::encode(&join, out)),
    ];
    assert_eq!(wire::decode_greeting(&encodings[0]).unwrap().0, hello);
    assert_eq!(wire::decode_greeting(&encodings[3]).unwrap().0, join);
    assert_eq!(wire::decode::<Ring>(&encodings[1]).unwrap(), ring());
    assert_eq!(wire::messages(&encodings[2]).unwrap(), messages);
    for bytes in encodings {
        for offset in 0..bytes.len() {
            tests::fuzz::wire(&bytes[..offset]);
            let mut changed = bytes.clone();
            for mask in masks {
                changed[offset] = bytes[offset] ^ mask;
                tests::fuzz::wire(&changed);
            }
        }
    }
}

#[test]
fn resp_parser_survives_any_truncation_or_byte_mutation() {
    let mut bytes = vec![7];
    kv::resp::codec::reply::command(&mut bytes, &["SET", "key", "value"]);
    kv::resp::codec::reply::command(&mut bytes, &["CONSISTENCY", "READ", "one"]);
    bytes.extend_from_slice(b"get key\r\n");
    for offset in 0..bytes.len() {
        tests::fuzz::resp(&bytes[..offset]);
        let mut changed = bytes.clone();
        for byte in 0..=u8::MAX {
            changed[offset] = byte;
            tests::fuzz::resp(&changed);
        }
    }
}
