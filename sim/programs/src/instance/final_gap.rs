//! The gaps that a program leaves if the run ends after its latest step.

use harness::{
    Spec,
    guest::{FinalGap, Machine},
};
use sim_linux::supervision::Step;

use super::Instance;

const BUFFERED_ASSERTIONS: &str = "may keep assertions in a buffer: at the end of a run, its SDK's file is open and empty, or its last line is cut off. Flush each line, and open the file only to write one";

impl<S: Spec> Instance<S> {
    pub(super) fn set_final_gap(&self, step: &Step, machine: &mut Machine<'_>) {
        let may_buffer = self.recipe.accepts_assertions && step.may_buffer_sdk_lines;
        let gap = if may_buffer {
            Some(FinalGap { text: BUFFERED_ASSERTIONS.into(), may_hide_failure: true })
        } else {
            self.unfinished_test().map(|text| FinalGap { text, may_hide_failure: false })
        };
        machine.set_final_gap(gap);
    }

    /// Describes a service that may be a test: it is running, it may end, and it serves nothing.
    fn unfinished_test(&self) -> Option<String> {
        let service = self.recipe.service.possible_test.as_ref()?;
        let is_at_work = self.has_program && self.recipe.may_finish;
        let is_server = !self.supervisor.as_ref()?.listening_ports().is_empty();

        (is_at_work && !is_server).then(|| {
            format!(
                "is still running at the end of a run. If it is a test, wait for its result with `--exit-code-from {service}`"
            )
        })
    }
}
