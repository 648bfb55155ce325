//! The kinds of code that a thread can run. Each has its own places and stacks, so the search and the reports know no language.

mod compiled;
mod cpython;

use self::{compiled::Compiled, cpython::CPython};
use super::stalls::Passage;
use crate::linux::{abi::Id, code::Frame, kernel::state::Kernel};

pub(super) trait Runtime {
    /// Lists and arms the places that the current thread can reach. It is about to run its own code.
    fn arm(&self, _kernel: &mut Kernel) {}

    /// Like [`arm`](Self::arm), for a runtime whose places are armed once. The current thread has created another, which has not run.
    fn add_thread(&self, _kernel: &mut Kernel, _thread: Id) {}

    /// Handles the call at which the current thread has stopped, if its tracer has made that.
    fn intercept(&self, _kernel: &mut Kernel) -> Passage {
        Passage::IsOther
    }

    /// Returns the frames of a thread, from the innermost, or none if it runs no such code. That must not change the run.
    fn stack(&self, kernel: &Kernel, thread: Id) -> Vec<Frame>;
}

/// Compiled code comes last, because the others are built from it.
pub(super) const RUNTIMES: [&dyn Runtime; 2] = [&CPython, &Compiled];

impl Kernel {
    /// Notes that the current thread has created another.
    pub(crate) fn add_thread_to_runtimes(&mut self, thread: Id) {
        for runtime in RUNTIMES {
            runtime.add_thread(self, thread);
        }
    }

    /// Handles the call of a tracer. It is not part of the run, so it takes no time and draws nothing from the scheduler.
    pub(super) fn intercept_call(&mut self) -> Passage {
        let mut passages = RUNTIMES.iter().map(|runtime| runtime.intercept(self));
        passages.find(|passage| *passage != Passage::IsOther).unwrap_or(Passage::IsOther)
    }
}
