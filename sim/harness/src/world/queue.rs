//! What is to come in a simulation, in the order of time.

use crate::{system::System, world::wheel::Wheel};

/// What a run is woken for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// A client goes on.
    Client(usize),
    /// A client stops waiting for an operation.
    GiveUp(usize),
    /// A fault begins.
    FaultBegins(usize),
    /// A fault ends.
    FaultEnds(usize),
    /// A flapping partition turns on or off.
    Flap(usize, bool),
    /// A process starts in the place of one that ended by itself.
    Restart(u32),
    /// The operators look.
    Operator,
    /// The next step of the script.
    Script(usize),
    /// The phase is looked at.
    Phase,
}

/// Something that comes.
pub(crate) enum Due<S: System> {
    /// A message, by its number.
    Arrive {
        to: u32,
        from: u32,
        id: u64,
        message: S::Message,
    },
    Ask {
        to: u32,
        ticket: u64,
        ask: S::Ask,
    },
    /// Timers and syncs of a node's earlier starts are void.
    Timer {
        node: u32,
        starts: u32,
        timer: S::Timer,
    },
    Synced {
        node: u32,
        starts: u32,
    },
    /// Nothing came to a node's own journal since it had so many entries.
    Rested {
        node: u32,
        starts: u32,
        entries: usize,
    },
    Change {
        node: u32,
        change: Box<S::Change>,
    },
    Wake(Wake),
}

/// What is to come.
pub(crate) type Queue<S> = Wheel<Due<S>>;
