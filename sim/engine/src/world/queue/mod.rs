//! The simulation's event queue.

pub(super) mod waiting;
mod wheel;

use self::wheel::Wheel;
use crate::interface::system::System;

/// A scheduled wake-up of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// This client invokes its next operation.
    Client(usize),
    /// The operation at this history index times out.
    GiveUp(usize),
    /// The fault at this index begins.
    FaultBegins(usize),
    /// The fault at this index ends.
    FaultEnds(usize),
    /// A flapping partition turns on or off.
    Flap(usize, bool),
    /// A process that exited on its own restarts.
    Restart(u32),
    /// The operator polls the cluster.
    Operator,
    /// The script step at this index is due.
    Script(usize),
    /// The run checks whether the current phase can advance.
    Phase,
}

/// A queued event.
pub(crate) enum QueuedEvent<S: System> {
    /// The delivery of a message.
    Arrive {
        to: u32,
        from: u32,
        id: u64,
        message: S::Message,
    },
    /// The delivery of a client's request.
    Ask {
        to: u32,
        ticket: u64,
        ask: S::Ask,
    },
    /// Timers and fsyncs are ignored unless `starts` is the node's current incarnation.
    Timer {
        node: u32,
        starts: u32,
        timer: S::Timer,
    },
    Synced {
        node: u32,
        starts: u32,
    },
    /// An idle check of a node's own journal, which had `entries` entries when the check was scheduled.
    JournalIdle {
        node: u32,
        starts: u32,
        entries: usize,
    },
    /// The delivery of an administrative request.
    Change {
        node: u32,
        change: Box<S::Change>,
    },
    /// The notification of the first `resets` resets of the connection to `peer`.
    Disconnected {
        node: u32,
        peer: u32,
        resets: u64,
    },
    /// The latest time at which the timers of a node fire that have been held back.
    SlackEnds {
        node: u32,
    },
    Wake(Wake),
}

/// Events in time order.
pub(crate) type Queue<S> = Wheel<QueuedEvent<S>>;
