//! The facts that a debugger needs beside the requests of a recording: times, names, endings and the first stall.

use std::time::Duration;

use crate::{
    abi::Id,
    kernel::state::Kernel,
    platform::recording::{Context, Ending},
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
            let thread = self.existing_thread(id);
            thread.tracee.label(id, &thread.attributes.name)
        };
        let threads = self.threads.threads_of(process).into_iter().map(label).collect();
        recording.set_context(Context {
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

    /// Notes that the current thread stalls. Few of the stalls that a seed draws matter for its failure, so those are left out.
    pub(crate) fn record_listed_stall(&self) {
        if let Some(recording) = self.session.recording()
            && !self.threads.stalls.are_drawn
        {
            recording.add_stall(self.threads.process_id(), self.threads.thread_id());
        }
    }
}
