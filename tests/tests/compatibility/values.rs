//! The values that journal entries and peer messages are made of, and the hashes on which members must agree.
//!
//! Neighboring fields have different values, so that swapping two of them changes the bytes.

use std::sync::Arc;

use kv::core::{
    record::{Record, Version, scan_position},
    ring::{MemberState, RING_SIZE, Ring, slot_of},
    store::Store,
    time::Timestamp,
    types::{Ballot, Key, Limits, NodeId, Slot, Value},
};
use serde_json::{Map, json};

use crate::golden::samples;

pub const SLOT: Slot = Slot(12_345);
pub const HORIZON: Timestamp = Timestamp(1_700_000_000_000_000_009);
pub const VERSION: Version =
    Version { timestamp: Timestamp(1_800_000_000_000_000_001), node: NodeId(300) };
pub const BALLOT: Ballot = Ballot { round: 1_000, node: NodeId(2) };
pub const HIGHER_BALLOT: Ballot = Ballot { round: 1_001, node: NodeId(3) };

pub fn key(name: &str) -> Key {
    Key::trusted(name)
}

/// A text key, a binary key and the empty key.
pub fn keys() -> Vec<Key> {
    vec![key("clé"), Key::trusted(&[0xff, 0, 0x80][..]), key("")]
}

pub fn record() -> Record {
    Record { version: VERSION, value: Some(Value::trusted("value")) }
}

pub fn expiring() -> Record {
    let deadline = Some(4_102_444_800_000.try_into().unwrap());
    Record { version: VERSION, value: Some(Value::trusted(&[0xfe, 1][..]).until(deadline)) }
}

pub fn tombstone() -> Record {
    Record { version: VERSION, value: None }
}

pub fn records() -> Vec<(Key, Record)> {
    keys().into_iter().zip([record(), expiring(), tombstone()]).collect()
}

/// A ring with a member in each state. It is built from named fields, because `Ring` has no constructor that sets them all.
pub fn ring() -> Arc<Ring> {
    let states = samples!(MemberState {
        Joining => [MemberState::Joining],
        Active => [MemberState::Active],
        Leaving => [MemberState::Leaving],
        Evicted => [MemberState::Evicted],
    });
    let members = (1_u16..).zip(states).map(|(id, (_, state))| {
        let member = json!({
            "address": format!("p{id}:1"),
            "client": format!("c{id}:2"),
            "instance": 700 + id,
            "state": state,
            "tokens": [id * 1_000, id * 1_000 + 8_000],
        });
        (id.to_string(), member)
    });
    let ring = json!({
        "cluster": 0x1122_3344_5566_7788_u64,
        "epoch": 200,
        "size": 16_384,
        "replication": 2,
        "next_id": 9,
        "members": members.collect::<Map<_, _>>(),
        "given_up": [901, 902],
        "limits": { "key": 64, "value": 4_096 },
    });
    Arc::new(serde_json::from_value(ring).unwrap())
}

#[test]
fn key_hashes_match_the_release() {
    let hashes = ["clé", "{tag}a", "{tag}b", ""]
        .map(|key| (slot_of(key, RING_SIZE).0, scan_position(key.as_bytes())));
    assert_eq!(hashes, [(3008, 102479639), (8338, 2821678527), (8338, 2241435471), (0, 755400709)]);
}

/// Members whose digests differ for equal data would repair each other forever.
#[test]
fn anti_entropy_digests_match_the_release() {
    let mut store = Store::new(1, RING_SIZE);
    for (key, record) in records() {
        store.merge(slot_of(key.as_bytes(), RING_SIZE), key.as_bytes(), &record);
    }
    let groups = store.groups().iter().copied().enumerate().filter(|(_, digest)| *digest != 0);
    let slots = store.digests().into_iter().map(|(slot, digest)| (slot.0, digest));
    assert_eq!(
        slots.collect::<Vec<_>>(),
        [(0, 11204261600231939846), (3008, 15988686333088375761), (7915, 16832813403493070597)]
    );
    assert_eq!(
        groups.collect::<Vec<_>>(),
        [(0, 11204261600231939846), (11, 15988686333088375761), (30, 16832813403493070597)]
    );
}

#[test]
fn replica_placement_matches_the_release() {
    let ring = ring();
    let owners = [0, 1_000, 1_001, 2_500, 3_500, 12_001].map(|slot| {
        let owners = ring.owners(Slot(slot));
        let ids = |set| owners.members(set).map(|id| id.0).collect::<Vec<_>>();
        format!("{slot}: {:?} to {:?}", ids(owners.old()), ids(owners.new_set()))
    });
    assert_eq!(
        owners,
        [
            "0: [2, 3] to [2, 1]",
            "1000: [2, 3] to [2, 1]",
            "1001: [2, 3] to [2, 1]",
            "2500: [3, 4] to [1, 2]",
            "3500: [4, 2] to [2, 1]",
            "12001: [2, 3] to [2, 1]"
        ]
    );
}

/// Each initial member computes the initial ring independently.
#[test]
fn initial_ring_matches_the_release() {
    let formed = Ring::form(&["a:1", "b:1", "c:1"].map(String::from), 3, RING_SIZE).unwrap();
    let limited = formed.clone().with_limits(Limits { key: 64, value: 4_096 }).unwrap();
    let named = limited.clone().named("production").unwrap();
    assert_eq!(
        [&formed, &limited, &named].map(|ring| ring.cluster().to_string()),
        ["d9d80145ea0873f9", "1a1512865adf898b", "490e72eed0cb728c"]
    );
    let tokens = formed.members().values().map(|member| {
        (member.tokens.len(), member.tokens.iter().map(|slot| u64::from(slot.0).pow(2)).sum())
    });
    assert_eq!(
        tokens.collect::<Vec<(usize, u64)>>(),
        [(16, 1385642240), (16, 1475016976), (16, 1568391184)]
    );
}
