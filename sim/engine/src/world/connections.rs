//! Ordered links, which behave like TCP connections.
//!
//! Messages arrive in order and at most once. The loss of one resets the connection: all that are in flight between the
//! two nodes are dropped, and so are those that either sends until it is notified. The next message reconnects.

use crate::{
    events::annotation::Annotation,
    input::network::Fate,
    record::tally::Topic,
    world::{cluster::World, invariant::HasInvariants, queue::QueuedEvent, step::Cause},
};

/// The time until both ends learn of a reset, in microseconds. It also paces a node that resends at once.
const NOTIFICATION_US: u64 = 20_000;

impl<S: HasInvariants> World<S> {
    /// Adapts the fate of a message to its connection, if links are ordered.
    pub(super) fn fate_in_order(&mut self, from: u32, to: u32, fate: Fate) -> Fate {
        let Some(connections) = &mut self.connections else { return fate };
        let end = connections.entry((from, to)).or_default();

        match fate {
            // The sender does not know of the reset yet, so it writes to a dead connection.
            _ if end.notified < end.resets => Fate::Cut,
            // A message never overtakes an earlier one, and a duplicate is discarded.
            Fate::Arrives(after) | Fate::HeldBack(after) | Fate::Twice(after, _) => {
                end.last_arrival_us = end.last_arrival_us.max(self.at + after);
                Fate::Arrives(end.last_arrival_us - self.at)
            }
            Fate::Lost | Fate::Cut | Fate::Waits => {
                self.reset(from, to);
                fate
            }
        }
    }

    /// Returns whether a message's connection has been reset since it was sent.
    pub(super) fn is_reset(&self, from: u32, to: u32, id: u64) -> bool {
        let end = self.connections.as_ref().and_then(|all| all.get(&(from, to)));
        end.is_some_and(|end| id <= end.dropped_upto)
    }

    /// Resets the connection between two nodes, if links are ordered. Under a script, they are notified at once.
    pub(super) fn reset(&mut self, one: u32, other: u32) {
        let Some(connections) = &mut self.connections else { return };

        // Ids ascend, so the latest id covers all messages in flight, without a search of the queue.
        let notifications = [(one, other), (other, one)].map(|(node, peer)| {
            let end = connections.entry((node, peer)).or_default();
            end.resets += 1;
            end.dropped_upto = self.sent;
            end.last_arrival_us = 0;
            QueuedEvent::Disconnected { node, peer, resets: end.resets }
        });
        self.tally.add(Topic::Event, "connection reset");

        if let Some(pending) = &mut self.pending {
            pending.drop_between(one, other);
            for event in notifications {
                self.dispatch(event);
            }
        } else {
            let at = self.at + NOTIFICATION_US;
            for event in notifications {
                self.queue.push(at, event);
            }
        }
    }

    /// Notifies a node, if it is running, of the first `resets` resets of a connection.
    pub(super) fn disconnected(&mut self, node: u32, peer: u32, resets: u64) {
        if let Some(connections) = &mut self.connections {
            connections.entry((node, peer)).or_default().notified = resets;
        }

        if self.hosts.node(node).is_some() {
            self.log.record_line(self.at, &format!("n{node} is disconnected from n{peer}"));
            let note = || Annotation::Note { node, text: format!("disconnected from n{peer}") };
            self.log.annotate(self.at, note);
            self.run_step(node, Cause::Disconnect(peer));
        }
    }
}
