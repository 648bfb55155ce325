//! The operations of conditional commands, as functions of a key's value.

use serde::{Deserialize, Serialize};

use super::float;
use crate::core::{
    time::Deadline,
    types::{Limits, MAX_VALUE_BYTES, Value, value_or_none},
};

/// A read-modify-write operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Changes nothing.
    Read,
    /// Stores a value if the condition holds.
    Set(Operand, Ttl, Condition),
    /// Deletes the value, if there is one.
    Delete,
    /// Adds to a decimal integer. An absent value counts as 0.
    Increment(i64),
    /// Adds a decimal fraction to another. An absent value counts as 0.
    IncrementFloat(Operand),
    /// Appends bytes. An absent value counts as empty.
    Append(Operand),
    /// Overwrites bytes from an offset on, and fills any gap with zeros.
    Overwrite(usize, Operand),
    /// Changes the expiry time, if there is a value and the condition holds.
    Expire(Ttl, TtlCondition),
}

/// The bytes that an operation stores or compares.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Operand(#[serde(with = "value_or_none")] Option<Value>);

/// The expiry time that an operation leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Ttl {
    /// The current one.
    Keep,
    /// None.
    Never,
    /// This one.
    At(Deadline),
    /// One that has passed by the coordinator's clock, which deletes the value.
    Past,
}

/// A condition on a key's current value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// None.
    Always,
    /// There is no value.
    Absent,
    /// There is a value.
    Present,
    /// The value has these bytes.
    Equals(Operand),
}

/// A condition on a value's expiry time. No expiry time counts as later than any.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TtlCondition {
    /// Whether the value must have one, or must have none.
    pub exists: Option<bool>,
    /// Whether the new one must be later, or must be earlier.
    pub is_later: Option<bool>,
}

/// The reason why an operation does not apply to a value, which stays as it is. The texts are Redis's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// The value is not a 64-bit integer in its shortest decimal form.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// The sum does not fit in 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The value or the increment is not a decimal fraction.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// The sum is not finite.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// The result exceeds the limit on values.
    #[error(
        "ERR string exceeds maximum allowed size (--max-value); nothing was done; `orrery limits` raises the limit"
    )]
    TooLong,
}

/// The size that a floating-point increment counts as, because converting the largest numbers is slow.
const FLOAT_WEIGHT: usize = 4 * 1024;
/// An operation that copies the value counts as this fraction of its length.
const COPY_WEIGHT_DIVISOR: usize = 64;

impl Operation {
    /// Applies the operation to a live value, or to none. Returns whether its condition held.
    ///
    /// # Errors
    ///
    /// The operation does not apply to the value.
    pub fn apply(
        &self,
        value: &mut Option<Value>,
        limits: &Limits,
    ) -> Result<bool, OperationError> {
        let current = value.as_ref().map(Value::as_bytes);
        let checked = |bytes: &[u8]| Value::new(bytes, limits).map_err(|_| OperationError::TooLong);

        let (new, ttl) = match self {
            Self::Read => return Ok(value.is_some()),
            Self::Delete => return Ok(value.take().is_some()),
            Self::Set(_, _, condition) if !condition.holds(current) => return Ok(false),
            Self::Set(new, ttl, _) => (new.0.clone(), *ttl),
            Self::Increment(by) => {
                let sum = increment(current, *by)?;
                (Some(checked(itoa::Buffer::new().format(sum).as_bytes())?), Ttl::Keep)
            }
            Self::IncrementFloat(by) => {
                let to_error = |error| match error {
                    float::Error::Invalid => OperationError::NotAFloat,
                    float::Error::NotFinite => OperationError::NotFinite,
                };
                let sum = float::add(current.unwrap_or(b"0"), by.bytes()).map_err(to_error)?;
                (Some(checked(sum.as_bytes())?), Ttl::Keep)
            }
            Self::Append(tail) => {
                (Some(checked(&[current.unwrap_or_default(), tail.bytes()].concat())?), Ttl::Keep)
            }
            Self::Overwrite(_, part) if part.bytes().is_empty() => return Ok(false),
            Self::Overwrite(offset, part) => {
                let bytes = overwrite(current.unwrap_or_default(), *offset, part.bytes(), limits)?;
                (Some(checked(&bytes)?), Ttl::Keep)
            }
            Self::Expire(ttl, condition) => match value.clone() {
                Some(value) if condition.holds(value.deadline(), *ttl) => (Some(value), *ttl),
                _ => return Ok(false),
            },
        };

        // Every error has returned by now, so an operation that fails leaves the value as it is.
        *value = match ttl {
            Ttl::Keep => new.map(|new| new.until(value.as_ref().and_then(Value::deadline))),
            Ttl::Never => new.map(|new| new.until(None)),
            Ttl::At(deadline) => new.map(|new| new.until(Some(deadline))),
            Ttl::Past => None,
        };
        Ok(true)
    }

    /// Applies the operation. Returns whether Redis counts that as a write, which it may although the value stays the
    /// same.
    pub(crate) fn write(&self, value: &mut Option<Value>, limits: &Limits) -> bool {
        let is_read = match self {
            Self::Read => true,
            Self::Expire(Ttl::Never, _) => value.as_ref().and_then(Value::deadline).is_none(),
            _ => false,
        };
        !is_read && self.apply(value, limits) == Ok(true)
    }

    /// Returns whether the operation can store more bytes than the key had.
    pub fn may_grow(&self) -> bool {
        !matches!(self, Self::Read | Self::Delete | Self::Expire(..))
    }

    /// Returns the approximate number of bytes by which the operation can lengthen a value.
    pub(crate) fn growth(&self, limits: &Limits) -> usize {
        let padding = if let Self::Overwrite(offset, _) = self { *offset } else { 0 };
        self.weight(&Limits { value: 0, ..*limits })
            .saturating_add(padding)
            .min(max_value_bytes(limits))
    }

    /// Returns whether the effect depends on the bytes of the value, rather than only on its presence and expiry time.
    pub fn reads_bytes(&self) -> bool {
        match self {
            Self::Set(_, _, condition) => matches!(condition, Condition::Equals(_)),
            Self::Read | Self::Delete | Self::Expire(..) => false,
            Self::Increment(_)
            | Self::IncrementFloat(_)
            | Self::Append(_)
            | Self::Overwrite(..) => true,
        }
    }

    /// Returns the size of the operands in bytes, plus a share for the work of the slow operations.
    pub fn weight(&self, limits: &Limits) -> usize {
        match self {
            Self::Set(new, _, Condition::Equals(old)) => new.bytes().len() + old.bytes().len(),
            Self::Set(new, ..) => new.bytes().len(),
            Self::IncrementFloat(by) => by.bytes().len() + FLOAT_WEIGHT,
            Self::Append(part) | Self::Overwrite(_, part) => {
                part.bytes().len() + limits.value / COPY_WEIGHT_DIVISOR
            }
            Self::Read | Self::Delete | Self::Increment(_) | Self::Expire(..) => 0,
        }
    }
}

impl From<Value> for Operand {
    fn from(value: Value) -> Self {
        Self(Some(value))
    }
}

impl Operand {
    fn bytes(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], Value::as_bytes)
    }
}

impl Condition {
    fn holds(&self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => value.is_none(),
            Self::Present => value.is_some(),
            Self::Equals(expected) => value == Some(expected.bytes()),
        }
    }
}

impl TtlCondition {
    fn holds(self, current: Option<Deadline>, new: Ttl) -> bool {
        let old = current.map_or(u64::MAX, Deadline::as_millis);
        let new = match new {
            Ttl::Keep => old,
            Ttl::Never => u64::MAX,
            Ttl::At(deadline) => deadline.as_millis(),
            Ttl::Past => 0,
        };
        self.exists.is_none_or(|exists| exists == current.is_some())
            && self.is_later.is_none_or(|is_later| new != old && is_later == (new > old))
    }
}

/// Returns the size of the largest value in bytes. A character has at most four.
pub(super) fn max_value_bytes(limits: &Limits) -> usize {
    limits.value.saturating_mul(4).min(MAX_VALUE_BYTES)
}

fn increment(value: Option<&[u8]>, by: i64) -> Result<i64, OperationError> {
    let number = match value.unwrap_or(b"0") {
        b"0" => Some(0),
        // As in Redis, `+1`, `01` and `-0` are not integers.
        text @ ([b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) if text.len() <= 20 => {
            str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok())
        }
        _ => None,
    };
    number.ok_or(OperationError::NotAnInteger)?.checked_add(by).ok_or(OperationError::Overflow)
}

fn overwrite(
    value: &[u8],
    offset: usize,
    part: &[u8],
    limits: &Limits,
) -> Result<Vec<u8>, OperationError> {
    let end = offset.checked_add(part.len()).filter(|end| *end <= max_value_bytes(limits));
    let end = end.ok_or(OperationError::TooLong)?;

    let mut bytes = value.to_vec();
    bytes.resize(end.max(value.len()), 0);
    bytes[offset..end].copy_from_slice(part);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn increment_rejects_what_redis_rejects_and_leaves_the_value() {
        use OperationError::{NotAnInteger, Overflow, TooLong};
        let max = i64::MAX.to_string();
        for (text, value, error) in [
            ("", 20, NotAnInteger),
            ("+1", 20, NotAnInteger),
            ("01", 20, NotAnInteger),
            ("-0", 20, NotAnInteger),
            (" 1", 20, NotAnInteger),
            (&max, 20, Overflow),
            ("99", 2, TooLong),
        ] {
            let mut held = Some(Value::trusted(text));
            let result = Operation::Increment(1).apply(&mut held, &Limits { key: 1, value });
            assert_eq!((result, held), (Err(error), Some(Value::trusted(text))));
        }
    }

    #[test]
    fn increment_keeps_the_expiry_time() {
        let deadline = Deadline::try_from(7).ok();
        let mut held = Some(Value::trusted("-1").until(deadline));
        let result = Operation::Increment(3).apply(&mut held, &Limits::default());
        assert_eq!((result, held), (Ok(true), Some(Value::trusted("2").until(deadline))));
    }

    #[test]
    fn overwrite_at_a_huge_offset_fails_before_it_allocates() {
        let operation = Operation::Overwrite(usize::MAX - 1, Value::trusted("a").into());
        assert_eq!(operation.apply(&mut None, &Limits::MAX), Err(OperationError::TooLong));
    }
}
