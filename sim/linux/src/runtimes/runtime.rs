//! The interface of a kind of code to the search and the reports.

use crate::{
    abi::Id, code::Frame, kernel::state::Kernel, races::places::instructions::Passage,
    supervision::stall::Place,
};

pub(crate) trait Runtime {
    /// Lists and arms the places that the current thread can reach. It is about to run its own code.
    fn arm(&self, _kernel: &mut Kernel) {}

    /// Like [`arm`](Self::arm), for a runtime whose places are armed once. The current thread has created another, which has not run.
    fn add_thread(&self, _kernel: &mut Kernel, _thread: Id) {}

    /// Handles the call at which the current thread has stopped, if its tracer has made that.
    fn intercept(&self, _kernel: &mut Kernel) -> Passage {
        Passage::IsOther
    }

    /// Begins the search for the other half of a race, as a thread that runs such code stalls. That must not change the run.
    fn watch_stall(&self, _kernel: &mut Kernel, _thread: Id, _place: &Place) {}

    /// Returns the frames of a thread, from the innermost, or none if it runs no such code. That must not change the run.
    fn stack(&self, kernel: &Kernel, thread: Id) -> Vec<Frame>;
}
