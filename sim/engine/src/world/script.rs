//! Scripted scheduling: the script decides which message is delivered and which timer fires.

use crate::{
    events::log::Event,
    input::scenario::script::{ScriptError, ScriptStep},
    world::{
        cluster::World,
        invariant::HasInvariants,
        queue::{
            QueuedEvent,
            waiting::{InFlight, Pending},
        },
    },
};

impl<S: HasInvariants> World<S> {
    /// Holds all messages and timers for the script from now on.
    pub(crate) fn begin_script(&mut self) {
        self.pending = Some(Pending::default());
    }

    /// Executes a script step that concerns a message or timer. Fails if that is not pending.
    pub(crate) fn script_step(&mut self, step: &ScriptStep) -> Result<(), ScriptError> {
        let pending = self.pending.as_mut().ok_or(ScriptError::Over)?;

        match step {
            // The run executes these itself.
            ScriptStep::Ask(_) | ScriptStep::Crash(_) => {}
            ScriptStep::Deliver(wire) => {
                let InFlight { id, from, to, message } = pending.take(wire)?;
                self.dispatch(QueuedEvent::Arrive { to, from, id, message });
            }
            ScriptStep::Double(wire) => {
                // One copy arrives, and the other stays pending.
                let InFlight { id, from, to, message } = pending.take(wire)?;
                pending.message(id, from, to, message.clone());
                self.dispatch(QueuedEvent::Arrive { to, from, id, message });
            }
            ScriptStep::Lose(wire) => {
                let InFlight { id, from, to, .. } = pending.take(wire)?;
                self.record(&Event::LostByScript(id, to));
                self.reset(from, to);
            }
            ScriptStep::Fire(node, timer) => {
                let node = *node;
                let timer = pending.take_timer(node, timer)?;
                let starts = self.hosts.get(node).map_or(0, |host| host.starts);
                self.dispatch(QueuedEvent::Timer { node, starts, timer });
            }
        }
        Ok(())
    }

    /// Returns the pending messages and timers to normal scheduling.
    pub(crate) fn end_script(&mut self) {
        let Some(pending) = self.pending.take() else { return };
        let (messages, timers) = pending.into_all();

        for InFlight { from, to, message, .. } in messages {
            self.send(from, to, message);
        }

        // A script keeps no delays, so the timers are all due at once.
        for (node, timer) in timers {
            let starts = self.hosts.get(node).map_or(0, |host| host.starts);
            self.schedule_now(QueuedEvent::Timer { node, starts, timer });
        }
    }
}
