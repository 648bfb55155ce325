//! The faults that hold events back.

use crate::{interface::system::System, world::queue::QueuedEvent};

/// The events that an active fault holds back.
#[derive(PartialEq)]
pub(super) enum Stall {
    Messages { senders: Vec<u32>, receivers: Vec<u32> },
    Fsyncs(u32),
}

impl Stall {
    pub(super) fn holds<S: System>(&self, event: &QueuedEvent<S>) -> bool {
        match self {
            Self::Messages { senders, receivers } => {
                let QueuedEvent::Arrive { from, to, .. } = event else { return false };
                senders.contains(from) && receivers.contains(to)
            }
            Self::Fsyncs(stalled) => {
                matches!(event, QueuedEvent::Synced { node, .. } if node == stalled)
            }
        }
    }
}
