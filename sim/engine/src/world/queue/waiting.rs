//! The messages and timers that are pending while a script runs.

use std::collections::BTreeSet;

use derive_where::derive_where;

use crate::{
    input::scenario::script::{ScriptError, Wire},
    interface::system::System,
};

/// A pending message.
pub(crate) struct InFlight<S: System> {
    pub(crate) id: u64,
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) message: S::Message,
}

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
        self.messages.push(InFlight { id, from, to, message });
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
        let links = [(one, other), (other, one)];
        self.messages.retain(|sent| !links.contains(&(sent.from, sent.to)));
    }

    /// Removes the message that a script names. The error lists all pending messages.
    pub(crate) fn take(&mut self, wire: &Wire) -> Result<InFlight<S>, ScriptError> {
        let is_match = |sent: &InFlight<S>| {
            sent.from == wire.from
                && sent.to == wire.to
                && S::message_name(&sent.message) == wire.says
        };
        let mut matching = self.messages.iter().enumerate().filter(|(_, sent)| is_match(sent));

        let Some((index, _)) = matching.nth(wire.after) else {
            let pending = self.messages.iter().map(|InFlight { from, to, message, .. }| {
                format!("n{from} -> n{to} {}", S::message_name(message))
            });
            return Err(ScriptError::Message { wanted: wire.clone(), there: pending.collect() });
        };
        Ok(self.messages.remove(index))
    }

    /// Removes the timer that a script names.
    pub(crate) fn take_timer(&mut self, node: u32, name: &str) -> Result<S::Timer, ScriptError> {
        let mut all = self.timers.iter();
        let found =
            all.find(|(owner, armed)| *owner == node && S::timer_name(armed) == name).cloned();
        let found = found.ok_or_else(|| ScriptError::Timer { node, timer: name.to_string() })?;

        self.timers.remove(&found);
        let (_, timer) = found;
        Ok(timer)
    }

    pub(crate) fn into_all(self) -> (Vec<InFlight<S>>, Armed<S>) {
        (self.messages, self.timers)
    }
}
