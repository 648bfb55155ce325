//! Second implementations of what members and clients must compute alike. They are written from the specifications, for
//! clarity, and call nothing in the store. A checker that used the store's function could not see its mistakes.

use kv::core::{record::Version, types::Slot};
use xxhash_rust::xxh3::xxh3_64;

/// Returns the slot of a key on a ring of `size` slots.
///
/// Source: Redis Cluster specification, "Key distribution model" and "Hash tags".
pub fn slot_of(key: &(impl AsRef<[u8]> + ?Sized), size: u16) -> Slot {
    let key = key.as_ref();
    let hashed = hash_tag(key).unwrap_or(key);
    Slot(crc16(hashed) % size)
}

/// Returns the bytes between the first `{` and the next `}`, if there are any.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let after_brace = &key[open + 1..];
    let length = after_brace.iter().position(|byte| *byte == b'}')?;
    if length == 0 { None } else { Some(&after_brace[..length]) }
}

/// CRC-16/XMODEM, one bit at a time.
fn crc16(bytes: &[u8]) -> u16 {
    const POLYNOMIAL: u16 = 0x1021;
    const TOP_BIT: u16 = 0x8000;

    let mut crc = 0_u16;
    for byte in bytes {
        crc ^= u16::from(*byte) << 8;
        for _ in 0..8 {
            crc = if crc & TOP_BIT == 0 { crc << 1 } else { (crc << 1) ^ POLYNOMIAL };
        }
    }
    crc
}

/// Returns the position of a key in a scan of its slot.
#[cfg_attr(not(any(madsim, test)), expect(dead_code, reason = "full servers need madsim"))]
pub fn scan_position(key: &[u8]) -> u32 {
    let [first, second, third, fourth, ..] = xxh3_64(key).to_be_bytes();
    u32::from_be_bytes([first, second, third, fourth])
}

/// Returns the digest of a slot's records. Members of different releases compare it, so it can never change.
pub fn digest<'a>(records: impl IntoIterator<Item = (&'a [u8], Version)>) -> u64 {
    let mut digest = 0;
    for (key, Version { timestamp, node }) in records {
        let writer = u64::from(node.0).wrapping_mul(GOLDEN_GAMMA);
        digest ^= mix64(xxh3_64(key) ^ timestamp.0.rotate_right(32) ^ writer);
    }
    digest
}

const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// The output function of SplitMix64 (Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators", 2014).
fn mix64(mut state: u64) -> u64 {
    state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

#[cfg(test)]
mod tests {
    use kv::{
        core::{
            message::{Message, TopologyBody},
            record::{self, Record},
            ring::{self, RING_SIZE},
            store::Store,
            time::Timestamp,
            types::{Epoch, Key, NodeId},
        },
        wire,
    };
    use proptest::{
        collection::vec,
        prelude::*,
        sample::select,
        test_runner::{Config, RngSeed},
    };

    use super::*;

    /// CRC-32C, one bit at a time.
    fn crc32c(bytes: &[u8]) -> u32 {
        let mut crc = u32::MAX;
        for byte in bytes {
            crc ^= u32::from(*byte);
            for _ in 0..8 {
                crc = if crc & 1 == 0 { crc >> 1 } else { crc >> 1 ^ 0x82f6_3b78 };
            }
        }
        !crc
    }

    /// The check values of the CRC catalogue, a vector of RFC 3720, and the first outputs of xxHash and SplitMix64.
    #[test]
    fn primitives_match_published_vectors() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(xxh3_64(b""), 0x2d06_8005_38d3_94c2);
        assert_eq!(mix64(GOLDEN_GAMMA), 0xe220_a839_7b1d_cdaf);
    }

    #[test]
    fn hash_tags_follow_the_examples_of_the_specification() {
        for (key, hashed) in [
            ("{user1000}.following", "user1000"),
            ("foo{}{bar}", "foo{}{bar}"),
            ("foo{{bar}}zap", "{bar"),
            ("foo{bar}{zap}", "bar"),
        ] {
            assert_eq!(slot_of(key, RING_SIZE).0, crc16(hashed.as_bytes()) % RING_SIZE, "{key}");
        }
    }

    /// Keys in which braces are common.
    fn keys() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![select(b"{}a\0".to_vec()), any::<u8>()], 0..40)
    }

    proptest! {
        #![proptest_config(Config { cases: 1_000, failure_persistence: None, rng_seed: RngSeed::Fixed(94), ..Config::default() })]

        #[test]
        fn store_hashes_keys_alike(key in keys(), size in prop_oneof![Just(RING_SIZE), 1..=RING_SIZE]) {
            prop_assert_eq!(ring::slot_of(&key, size), slot_of(&key, size));
            prop_assert_eq!(record::scan_position(&key), scan_position(&key));
        }

        #[test]
        fn store_digests_records_alike(
            records in prop::collection::btree_map("[a-c{}é]{0,6}", (any::<u64>(), any::<u32>()), 0..12)
        ) {
            let mut store = Store::new(0, 1);
            let mut versions = Vec::new();
            for (key, (time, node)) in &records {
                let version = Version { timestamp: Timestamp(*time), node: NodeId(*node) };
                store.merge(Slot(0), &Key::trusted(key), &Record { version, value: None });
                versions.push((key.as_bytes(), version));
            }
            prop_assert_eq!(store.digest(Slot(0)), digest(versions));
        }

        #[test]
        fn frame_ends_with_the_checksum_of_its_messages(eras in vec(any::<u64>(), 1..40)) {
            let message = |era| Message { epoch: Epoch(1), body: TopologyBody::Newest { era }.into() };
            let mut frame = Vec::new();
            wire::encode_messages(&Vec::from_iter(eras.into_iter().map(message)), &mut frame);

            let (messages, checksum) = frame[4..].split_last_chunk().unwrap();
            prop_assert_eq!(u32::from_le_bytes(*checksum), crc32c(messages));
        }
    }
}
