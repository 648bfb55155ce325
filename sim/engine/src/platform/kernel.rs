//! The operating system's part of a node. An async service has one, for its sockets and its clock, and a state machine does
//! not.

use std::{any::Any, time::Duration};

/// Messages, each with its receiver.
pub type Messages<M> = Vec<(u32, M)>;

/// The settings of the platform on which a process runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Platform {
    pub has_keepalive: bool,
    /// Whether streams fail after 10 s without a response, as behind a middlebox that drops them.
    pub has_short_timeout: bool,
    /// The time of the run at which the process starts.
    pub started: Duration,
}

impl Default for Platform {
    fn default() -> Self {
        Self { has_keepalive: true, has_short_timeout: false, started: Duration::ZERO }
    }
}

/// The readings of a node's clocks.
#[derive(Clone, Copy)]
pub struct Clocks {
    pub wall: Duration,
    pub uptime: Duration,
}

/// The timers and streams that a process has used.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub timers: TimerLengths,
    pub has_streams: bool,
}

/// A set of lengths of timers, each rounded up to a power of two of milliseconds.
#[derive(Clone, Copy, Default)]
pub struct TimerLengths(u64);

impl TimerLengths {
    #[inline]
    pub fn insert(&mut self, length_us: u64) {
        self.0 |= length_us.div_ceil(1_000).next_power_of_two();
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Iterates over the lengths, in milliseconds.
    pub fn iter(self) -> impl Iterator<Item = u64> {
        (0..u64::BITS).map(|bit| 1 << bit).filter(move |length| self.0 & length != 0)
    }
}

/// An input that only a node with a kernel takes.
pub enum Signal {
    /// The run has something for the process's link.
    Wake,
    /// A message from another type of service, as its kernel has exported it.
    Import(u32, Box<dyn Any>),
}
