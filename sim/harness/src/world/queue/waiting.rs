//! The messages and timers that are pending while a script runs.

use std::collections::BTreeSet;

use derive_where::derive_where;

use crate::{
    input::scenario::script::{ScriptError, Wire},
    interface::system::System,
};

/// A pending message: id, sender, receiver and message.
pub(crate) type InFlight<S> = (u64, u32, u32, <S as System>::Message);

/// The armed timers, each with its node.
pub(crate) type Armed<S> = BTreeSet<(u32, <S as System>::Timer)>;

/// The messages and timers that a script can choose from.
#[derive_where(Default)]
pub(crate) struct Pending<S: System> {
    messages: Vec<InFlight<S>>,
    timers: Armed<S>,
}

impl<S: System> Pending<S> {
    pub(crate) fn message(&mut self, id: u64, from: u32, to: u32, message: S::Message) {
        self.messages.push((id, from, to, message));
    }

    pub(crate) fn timer(&mut self, node: u32, timer: S::Timer) {
        self.timers.insert((node, timer));
    }

    /// Cancels the timers of a stopped node.
    pub(crate) fn stopped(&mut self, node: u32) {
        self.timers.retain(|(owner, _)| *owner != node);
    }

    /// Drops the messages between two nodes.
    pub(crate) fn drop_between(&mut self, one: u32, other: u32) {
        self.messages
            .retain(|(_, from, to, _)| ![(one, other), (other, one)].contains(&(*from, *to)));
    }

    pub(crate) fn take(&mut self, wire: &Wire) -> Result<InFlight<S>, ScriptError> {
        let is_match = |(_, from, to, message): &InFlight<S>| {
            (*from, *to) == (wire.from, wire.to) && S::message_name(message) == wire.says
        };
        let mut matching =
            self.messages.iter().enumerate().filter(|(_, in_flight)| is_match(in_flight));
        let (at, _) = matching.nth(wire.after).ok_or_else(|| {
            let pending = self.messages.iter().map(|(_, from, to, message)| {
                format!("n{from} -> n{to} {}", S::message_name(message))
            });
            ScriptError::Message { wanted: wire.clone(), there: pending.collect() }
        })?;
        Ok(self.messages.remove(at))
    }

    pub(crate) fn take_timer(&mut self, node: u32, name: &str) -> Result<S::Timer, ScriptError> {
        let mut all = self.timers.iter();
        let found =
            all.find(|(owner, armed)| *owner == node && S::timer_name(armed) == name).cloned();
        let found = found.ok_or_else(|| ScriptError::Timer { node, timer: name.to_string() })?;
        self.timers.remove(&found);
        Ok(found.1)
    }

    pub(crate) fn into_all(self) -> (Vec<InFlight<S>>, Armed<S>) {
        (self.messages, self.timers)
    }
}
