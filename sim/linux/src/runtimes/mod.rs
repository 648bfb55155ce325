//! The kinds of code that a thread can run. Each has its own places and stacks, so the search and the reports know no language.

mod compiled;
mod cpython;
pub(crate) mod jvm;
mod runtime;

use self::{compiled::Compiled, cpython::CPython, jvm::agent::Jvm, runtime::Runtime};
use crate::{abi::Id, kernel::state::Kernel, races::places::instructions::Passage};

/// Compiled code comes last, because the others are built from it.
pub(crate) const RUNTIMES: [&dyn Runtime; 3] = [&CPython, &Jvm, &Compiled];

impl Kernel {
    /// Notes that the current thread has created another.
    pub(crate) fn add_thread_to_runtimes(&mut self, thread: Id) {
        for runtime in RUNTIMES {
            runtime.add_thread(self, thread);
        }
    }

    /// Handles the call of a tracer. It is not part of the run, so it takes no time and draws nothing from the scheduler.
    pub(crate) fn intercept_call(&mut self) -> Passage {
        let mut passages = RUNTIMES.iter().map(|runtime| runtime.intercept(self));
        passages.find(|passage| *passage != Passage::IsOther).unwrap_or(Passage::IsOther)
    }
}
