//! Canonical decoding: accepts only the bytes that the encoder would have produced.
//!
//! postcard is lenient: it accepts overlong varints, and ignores trailing bytes. One message would thus have many
//! encodings, and foreign bytes could pass for a message. This module re-encodes each decoded value and compares the
//! output with the input, without copying it.

use postcard::{
    Error, Result,
    ser_flavors::{Flavor, Size},
};
use serde::{Serialize, de::DeserializeOwned};

/// Decodes the value at the start of `bytes`, and returns it with the remaining bytes.
pub fn take<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8])> {
    let (value, rest) = postcard::take_from_bytes::<T>(bytes)?;
    check(&value, &bytes[..bytes.len() - rest.len()])?;
    Ok((value, rest))
}

/// Like [`take`], for values without maps or sets. It compares only lengths, which is several times cheaper. The
/// encoder writes each number in its shortest form, so any other encoding is longer, except for a map with reordered
/// keys.
pub fn take_shortest<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8])> {
    let (value, rest) = postcard::take_from_bytes::<T>(bytes)?;
    if postcard::serialize_with_flavor(&value, Size::default())? == bytes.len() - rest.len() {
        Ok((value, rest))
    } else {
        Err(Error::DeserializeBadEncoding)
    }
}

/// Checks that `encoded` is the canonical encoding of `value`.
pub fn check<T: Serialize>(value: &T, encoded: &[u8]) -> Result<()> {
    postcard::serialize_with_flavor(value, Comparer { remaining: encoded })
}

/// Decodes a value that occupies all of `bytes`.
pub fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    match take(bytes)? {
        (value, []) => Ok(value),
        (_, [..]) => Err(Error::DeserializeBadEncoding),
    }
}

/// Appends the encoding of a value to `bytes`.
pub fn append<T: Serialize>(value: &T, bytes: &mut Vec<u8>) -> Result<()> {
    postcard::serialize_with_flavor(value, Appender(bytes))
}

/// Most of an encoding arrives as varints of at most this many bytes, for which a loop is faster than a call to the C
/// library.
const MAX_BYTEWISE_LEN: usize = 3;

/// A postcard flavor that appends to a buffer.
struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.len() <= MAX_BYTEWISE_LEN {
            for byte in bytes.iter() {
                self.0.push(*byte);
            }
        } else {
            self.0.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn finalize(self) -> Result<()> {
        Ok(())
    }
}

/// A postcard flavor that compares its output with the remaining expected bytes.
struct Comparer<'a> {
    remaining: &'a [u8],
}

impl Flavor for Comparer<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<()> {
        self.remaining =
            self.remaining.strip_prefix(&[byte]).ok_or(Error::DeserializeBadEncoding)?;
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.len() <= MAX_BYTEWISE_LEN {
            return bytes.iter().try_for_each(|byte| self.try_push(*byte));
        }
        self.remaining = self.remaining.strip_prefix(bytes).ok_or(Error::DeserializeBadEncoding)?;
        Ok(())
    }

    fn finalize(self) -> Result<()> {
        match self.remaining {
            [] => Ok(()),
            [..] => Err(Error::DeserializeBadEncoding),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn non_canonical_encodings_are_rejected() {
        assert_eq!(decode::<u32>(&[0x05]), Ok(5));
        decode::<u32>(&[0x85, 0x00]).expect_err("overlong varint");
        decode::<u32>(&[0x05, 0x00]).expect_err("trailing byte");
        decode::<u32>(&[0x85]).expect_err("truncated varint");
        assert_eq!(take_shortest::<u32>(&[0x05, 0x85]), Ok((5, &[0x85][..])));
        take_shortest::<u32>(&[0x85, 0x00, 0x01]).expect_err("overlong varint");
        assert_eq!(take::<u32>(&[0x05, 0x85]), Ok((5, &[0x85][..])));
        take::<u32>(&[0x85, 0x00, 0x01]).expect_err("overlong varint");
        decode::<String>(&[0x81, 0x00, b'a']).expect_err("overlong length");
        type Map = BTreeMap<u8, u8>;
        assert_eq!(decode::<Map>(&[2, 1, 7, 2, 8]), Ok(Map::from([(1, 7), (2, 8)])));
        decode::<Map>(&[2, 2, 8, 1, 7]).expect_err("keys out of order");
        decode::<Map>(&[2, 1, 6, 1, 7]).expect_err("duplicate key");
    }
}
