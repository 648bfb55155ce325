//! The events that `poll` and epoll report.

use crate::abi::EpollFlags;

/// The events that are reported even if they are not wanted.
pub(crate) const ALWAYS_REPORTED: EpollFlags = EpollFlags::EPOLLERR.union(EpollFlags::EPOLLHUP);

/// The events of a file, with a count that grows whenever an edge-triggered epoll must report them again.
#[derive(Clone, Copy)]
pub(crate) struct FileReadiness {
    pub(crate) events: EpollFlags,
    pub(crate) edges: u64,
}

impl FileReadiness {
    pub(crate) const NONE: Self = Self::new(0);
    /// That of a file on which no read or write waits.
    pub(crate) const ALWAYS: Self =
        Self { events: EpollFlags::EPOLLIN.union(EpollFlags::EPOLLOUT), edges: 0 };

    pub(crate) const fn new(edges: u64) -> Self {
        Self { events: EpollFlags::empty(), edges }
    }

    pub(crate) fn with(self, events: EpollFlags, holds: bool) -> Self {
        if holds { Self { events: self.events | events, ..self } } else { self }
    }
}
