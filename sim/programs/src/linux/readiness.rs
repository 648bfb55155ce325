//! The events that `poll` and epoll report.

use libc::c_int;

/// The events of a description, with a count that grows whenever an edge-triggered epoll must report them again.
#[derive(Clone, Copy, Default)]
pub(super) struct Readiness {
    pub(super) events: c_int,
    pub(super) edges: u64,
}

impl Readiness {
    pub(super) fn new(edges: u64) -> Self {
        Self { events: 0, edges }
    }

    pub(super) fn with(self, events: c_int, holds: bool) -> Self {
        if holds { Self { events: self.events | events, ..self } } else { self }
    }
}
