//! The playback of a [recording](super::recording) by real processes, which can stop at any instruction, and go back.
//!
//! A [`Player`] repeats the entries up to a turn, from the nearest snapshot. The thread of that turn can then be stepped, or run up to a
//! [`Trigger`]. Triggers exist in the process only while it runs, so no fork or snapshot has one. Each answer and each trap must be that of
//! the recording, or else the playback fails.

mod inspection;
mod player;
mod snapshots;
mod triggers;
mod turn;

pub(crate) use self::{
    inspection::{CodeOrigin, ThreadRegisters},
    player::{Bookmark, Player},
    triggers::{MAX_WATCHPOINTS, Trigger, Watch},
    turn::{Arrival, Halt},
};
