//! The serde encoding of a byte string in one piece. In postcard it has the same bytes as a sequence, and is much faster.

use hipstr::HipByt;
use serde::{Deserializer, Serializer};

pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    hipstr::bytes::serde::borrow_deserialize(from).map(|bytes: HipByt<'de>| bytes.to_vec())
}
