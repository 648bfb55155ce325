//! Key hashing. Maps a key to its slot as Redis Cluster does, so that stock cluster clients route correctly.
//!
//! Source: Redis Cluster specification, "Key distribution model" and "Hash tags".

use crc::{CRC_16_XMODEM, Crc, Table};

use crate::core::types::Slot;

/// The number of slots in a cluster. Models use fewer.
pub const RING_SIZE: u16 = 16_384;

static CRC16: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

/// Returns the slot of `key` on a ring of `size` slots.
pub fn slot_of(key: &(impl AsRef<[u8]> + ?Sized), size: u16) -> Slot {
    let hash = CRC16.checksum(hashed_part(key.as_ref()));
    // A division takes longer than the hash of a short key.
    Slot(if size.is_power_of_two() { hash & (size - 1) } else { hash % size })
}

/// Returns the hash tag, between the first `{` and the next `}`, or the entire key if the tag is missing or empty.
#[inline]
fn hashed_part(key: &[u8]) -> &[u8] {
    // Keys are short, so a plain loop beats a searcher that needs setup.
    let find = |bytes: &[u8], wanted: u8| bytes.iter().position(|byte| *byte == wanted);
    let Some(open) = find(key, b'{') else { return key };
    match find(&key[open + 1..], b'}') {
        None | Some(0) => key,
        Some(length) => &key[open + 1..open + 1 + length],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_match_redis_cluster_test_vectors() {
        // `CLUSTER KEYSLOT` of redis-server 7.0.15.
        for (key, slot) in [
            ("123456789", 12_739),
            ("foo", 12_182),
            ("bar", 5_061),
            ("", 0),
            ("somekey", 11_058),
            ("foo{hash_tag}", 2_515),
            ("bar{hash_tag}", 2_515),
        ] {
            assert_eq!(slot_of(key, RING_SIZE), Slot(slot), "{key:?}");
        }
    }

    #[test]
    fn hash_tag_is_first_brace_pair_unless_empty() {
        let slot = |key| slot_of(key, RING_SIZE);
        assert_eq!(slot("{user1000}.following"), slot("user1000"));
        assert_eq!(slot("foo{{bar}}zap"), slot("{bar"));
        assert_eq!(slot("foo{bar}{zap}"), slot("bar"));
        assert_ne!(slot("foo{}{bar}"), slot("bar"));
        assert_ne!(slot("foo{bar"), slot("bar"));
    }

    #[test]
    fn keys_reach_every_slot_at_any_ring_size() {
        for size in [1, 3, 8, 12, 100] {
            let slots = (0..5_000).map(|key| slot_of(&format!("key{key}"), size).0);
            let slots: std::collections::BTreeSet<u16> = slots.collect();
            assert!(slots.into_iter().eq(0..size), "{size} slots");
        }
    }
}
