//! The filter that loses one kind of message, and records the traffic from which a generator chooses that kind.

use std::cell::{Cell, RefCell};

use kv::core::message::Message;

use crate::scenario::edge_cases::{LostMessages, MessageKind};

/// A message that has reached a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) at_ms: u64,
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) kind: MessageKind,
}

/// The filter of a run, which all its nodes share.
#[derive(Default)]
pub(crate) struct MessageFilter {
    lost: Option<LostMessages>,
    /// True time. The nodes have only their own clocks.
    pub(crate) now_ms: Cell<u64>,
    pub(crate) has_lost: Cell<bool>,
    /// The messages so far, if they are recorded.
    pub(crate) deliveries: Option<RefCell<Vec<Delivery>>>,
}

impl MessageFilter {
    pub(crate) fn losing(lost: Option<LostMessages>) -> Self {
        Self { lost, ..Self::default() }
    }

    pub(crate) fn recording() -> Self {
        Self { deliveries: Some(RefCell::default()), ..Self::default() }
    }

    /// Returns whether a message that has arrived is lost.
    pub(super) fn loses(&self, from: u32, to: u32, message: &Message) -> bool {
        let at_ms = self.now_ms.get();
        if let Some(deliveries) = &self.deliveries {
            let delivery = MessageKind::of(message).map(|kind| Delivery { at_ms, from, to, kind });
            deliveries.borrow_mut().extend(delivery);
        }

        let Some(lost) = self.lost else { return false };
        let is_lost = (lost.at_ms..lost.at_ms + lost.for_ms).contains(&at_ms)
            && lost.from.is_none_or(|node| node == from)
            && lost.to.is_none_or(|node| node == to)
            && MessageKind::of(message) == Some(lost.kind);
        self.has_lost.set(self.has_lost.get() || is_lost);
        is_lost
    }
}
