//! The state of a JVM whose source lines are traced.

use super::debugger::{Debugger, JavaThread};
use crate::{abi::Id, kernel::socket::state::Socket};

pub(crate) struct TracedJvm {
    pub(crate) debugger: Debugger,
    /// The kernel's end of the connection, once the agent has made that.
    pub(crate) socket: Option<Socket>,
    /// The latest of the program's own threads that has run. The agent goes before all others, so its next event is of this one.
    pub(crate) reporter: Id,
    /// The threads that the agent keeps suspended for their stalls.
    pub(crate) stalled: Vec<(Id, JavaThread)>,
}

impl TracedJvm {
    pub(crate) fn new(debugger: Debugger, first_thread: Id) -> Self {
        Self { debugger, socket: None, reporter: first_thread, stalled: Vec::new() }
    }
}
