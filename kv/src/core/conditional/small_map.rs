//! The maps inside a register and its proposer. Most hold one entry, and each round copies or rebuilds them, so they
//! are sorted vectors. Their encoding is that of any other map.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) type SmallMap<K, V> = litemap::LiteMap<K, V>;

pub(super) fn serialize<S: Serializer, K: Serialize, V: Serialize>(
    map: &SmallMap<K, V>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(map)
}

/// The crate's own implementation would reserve as many entries as the input claims to have.
pub(super) fn deserialize<'de, D, K, V>(deserializer: D) -> Result<SmallMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Deserialize<'de> + Ord,
    V: Deserialize<'de>,
{
    let entries = Vec::<(K, V)>::deserialize(deserializer)?;
    // Our own encodings are sorted, and their vector becomes the map without a copy.
    if entries.is_sorted_by(|(left, _), (right, _)| left < right) {
        Ok(SmallMap::from_sorted_store_unchecked(entries))
    } else {
        Ok(entries.into_iter().collect())
    }
}
