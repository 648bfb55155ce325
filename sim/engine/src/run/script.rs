//! The scripted part of a run.

use super::{Phase, Run};
use crate::{
    check::violation::Violation,
    events::log::Event,
    input::scenario::{Operation, script::ScriptStep},
    run::property::HasProperties,
    world::{CrashKind, Wake},
};

impl<S: HasProperties> Run<'_, S> {
    /// Executes step `at` of the script. After the last step, normal random scheduling resumes.
    pub fn script(&mut self, at: usize) {
        let Some(step) = self.scenario.script.get(at) else {
            self.enter(Phase::Load, "the script is over");
            self.world.end_script();
            return;
        };

        self.world.record(&Event::Script(at, step));
        match step {
            ScriptStep::Ask(index) => {
                let Operation { client, node, action, .. } = &self.scenario.operations[*index];
                self.invoke(*client, *node, action.clone());
            }
            ScriptStep::Crash(node) => {
                self.crash(*node, CrashKind::Power);
                self.world.restart(*node);
            }
            ScriptStep::Deliver(_)
            | ScriptStep::Lose(_)
            | ScriptStep::Double(_)
            | ScriptStep::Fire(..) => {
                if let Err(error) = self.world.script_step(step) {
                    self.fail(Violation::new(
                        "script",
                        format!("step {at} cannot be executed: {error}"),
                    ));
                }
            }
        }

        self.world.wake(self.world.at() + 1, Wake::Script(at + 1));
    }
}
