//! The specification of a key-value map with compare-and-set.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{check::spec::Spec, util::random::Random};

/// The keys of generated requests.
const KEYS: [&str; 3] = ["a", "b", "c"];

/// The number of consecutive generated requests that favor the same key.
const BURST: u64 = 8;

/// A map from strings to numbers, initially empty. Each key is checked separately.
///
/// Generated requests use the keys `a`, `b` and `c`: 40% get, 40% put and 20% compare-and-set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Kv(BTreeMap<String, u64>);

/// A request to a [`Kv`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KvRequest {
    /// Returns the value of a key.
    Get(String),
    /// Sets the value of a key.
    Put(String, u64),
    /// Compare-and-set: the key, the expected value (`None` for an absent key), and the new value.
    Cas(String, Option<u64>, u64),
}

/// The response of a [`Kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KvResponse {
    /// The value that a get found, if any.
    Value(Option<u64>),
    /// A put or a compare-and-set wrote its value.
    Written,
    /// A compare-and-set found this value instead of the expected one, and changed nothing.
    Mismatch(Option<u64>),
}

impl Spec for Kv {
    type Request = KvRequest;
    type Response = KvResponse;

    fn apply(&mut self, request: &KvRequest) -> KvResponse {
        let current = self.0.get(Self::key(request)).copied();
        match request {
            KvRequest::Get(_) => KvResponse::Value(current),
            KvRequest::Cas(_, expected, _) if *expected != current => KvResponse::Mismatch(current),
            KvRequest::Put(key, value) | KvRequest::Cas(key, _, value) => {
                self.0.insert(key.clone(), *value);
                KvResponse::Written
            }
        }
    }

    fn generate(random: &mut Random, unique: u64) -> KvRequest {
        // The generator cannot see the state. Consecutive requests mostly share a key, so that they conflict, and so that
        // a compare-and-set that expects the previous request's value often succeeds.
        let favored = (unique / BURST % KEYS.len() as u64) as usize;
        let index =
            if random.random_bool(0.75) { favored } else { random.random_range(0..KEYS.len()) };
        let key = KEYS[index].to_owned();

        match random.random_range(0..5_u32) {
            0 | 1 => KvRequest::Get(key),
            2 | 3 => KvRequest::Put(key, unique),
            _ => {
                let expected = unique.checked_sub(1).filter(|&previous| previous > 0);
                KvRequest::Cas(key, expected, unique)
            }
        }
    }

    fn key(request: &KvRequest) -> &str {
        let (KvRequest::Get(key) | KvRequest::Put(key, _) | KvRequest::Cas(key, ..)) = request;
        key
    }

    fn is_read_only(request: &KvRequest) -> bool {
        matches!(request, KvRequest::Get(_))
    }

    fn final_reads() -> Vec<KvRequest> {
        KEYS.map(|key| KvRequest::Get(key.to_owned())).into()
    }
}
