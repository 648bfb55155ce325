//! The causes of error replies that have no code of their own.
//!
//! A code cannot change, and nodes distinguish these causes only by their words. Those words are therefore part of the
//! client protocol. This module decodes them, so that the commands branch on a type.

use crate::{
    core::{ring::ReconfigurationError, time::RECORD_AHEAD},
    resp::error::MAX_CLIENTS_REACHED,
    server::{NOT_A_MEMBER_YET, STILL_DROPPING_SLOTS},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The version of a restored record is ahead of the clocks.
    RecordAhead,
    ChangeInProgress,
    /// Members have yet to drop the slots of the last change.
    DroppingSlots,
    /// The node is starting or joining, or has too many clients.
    NotReady,
}

impl Cause {
    /// Returns the cause of an error reply, if it is one of these.
    pub fn of(error: &str) -> Option<Self> {
        let (code, message) = error.split_once(' ')?;
        match code {
            "CLOCK" if message.starts_with(RECORD_AHEAD) => Some(Self::RecordAhead),
            "LOADING" => Some(Self::NotReady),
            _ if error.starts_with(MAX_CLIENTS_REACHED) || message.contains(NOT_A_MEMBER_YET) => {
                Some(Self::NotReady)
            }
            _ if message.contains(&ReconfigurationError::Changing.to_string()) => {
                Some(Self::ChangeInProgress)
            }
            _ => message.contains(STILL_DROPPING_SLOTS).then_some(Self::DroppingSlots),
        }
    }
}
