//! The facts that a debugger needs beside the requests of a recording: times, names and endings.

use std::time::Duration;

use crate::{
    abi::Id,
    kernel::state::Kernel,
    platform::recording::{Ending, TurnContext},
};

impl Kernel {
    /// Returns the time of the story. In a cluster, all that a step does has the time at which it began.
    fn story_time(&self) -> Duration {
        if self.recorder.is_command() {
            Duration::from_nanos(self.clock.now())
        } else {
            self.namespace.data().elapsed()
        }
    }

    /// Describes the turn that the current thread begins.
    pub(crate) fn record_context(&mut self) {
        let Some(recording) = self.session.recording() else { return };

        let process = self.threads.process_id();
        let label = |id| {
            let thread = self.threads.existing_thread(id);
            thread.tracee.label(id, &thread.attributes.name)
        };
        let threads = self.threads.threads_of(process).into_iter().map(label).collect();
        recording.set_context(TurnContext {
            time: self.story_time(),
            process,
            executable: &self.threads.process().memory.program().executable,
            threads,
        });
    }

    pub(crate) fn record_ending(&self, process: Id, ending: Ending) {
        if let Some(recording) = self.session.recording() {
            recording.end_program(process, ending, self.story_time());
        }
    }
}
