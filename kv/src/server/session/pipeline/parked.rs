//! Parked requests: single-key reads and writes that wait for an earlier request of their key. Their commands keep their
//! place in the reply order, and later commands on other keys go ahead.

use std::time::Duration;

use crate::core::types::{Key, Value};

/// A request that is not sent yet.
#[derive(Debug)]
pub struct Parked {
    pub sequence: u32,
    pub key: Key,
    /// The value to write, or `None` for a read.
    pub value: Option<Value>,
    /// The command's time limit, while it is parked. It counts from when the request is sent.
    pub deadline: Option<Duration>,
}

impl Parked {
    /// Returns the bytes that it holds outside its queue.
    pub(super) fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.as_bytes().len())
    }
}
