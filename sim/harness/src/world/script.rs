//! A world in which a script decides which message arrives and which timer fires.

use crate::{
    check::watch::Watched,
    record::log::Event,
    scenario::script::{ScriptStep, Unfit},
    world::{cluster::World, queue::Due, waiting::Waiting},
};

impl<S: Watched> World<S> {
    /// From now on messages and timers wait for the script.
    pub(crate) fn begin_script(&mut self) {
        self.waiting = Some(Waiting::default());
    }

    /// Takes a step of the script that is about messages or timers. Fails when it does not fit.
    pub(crate) fn script_step(&mut self, step: &ScriptStep) -> Result<(), Unfit> {
        let waiting = self.waiting.as_mut().ok_or(Unfit::Over)?;
        match step {
            ScriptStep::Ask(_) | ScriptStep::Crash(_) => {}
            ScriptStep::Deliver(wire) => {
                let (id, from, to, message) = waiting.take(wire)?;
                self.act(Due::Arrive { to, from, id, message });
            }
            ScriptStep::Double(wire) => {
                let (id, from, to, message) = waiting.take(wire)?;
                waiting.message(id, from, to, message.clone());
                self.act(Due::Arrive { to, from, id, message });
            }
            ScriptStep::Lose(wire) => {
                let (id, _, to, _) = waiting.take(wire)?;
                self.record(&Event::LostByScript(id, to));
            }
            ScriptStep::Fire(node, timer) => {
                let (node, timer) = (*node, waiting.take_timer(*node, timer)?);
                let starts = self.hosts.get(node).map_or(0, |host| host.starts);
                self.act(Due::Timer { node, starts, timer });
            }
        }
        Ok(())
    }

    /// What still waits goes its usual way from now on.
    pub(crate) fn end_script(&mut self) {
        let Some(waiting) = self.waiting.take() else { return };
        let (messages, timers) = waiting.into_all();
        for (_, from, to, message) in messages {
            self.send(from, to, message);
        }
        for (node, timer) in timers {
            let starts = self.hosts.get(node).map_or(0, |host| host.starts);
            self.later(Due::Timer { node, starts, timer });
        }
    }
}
