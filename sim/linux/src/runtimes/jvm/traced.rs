//! The JVMs whose source lines are traced.

use std::collections::BTreeMap;

use libc::{S_IFDIR, S_IFREG, mode_t};

use super::{
    classes::Files,
    debugger::{Debugger, JavaThread},
};
use crate::{
    abi::{Fd, Id},
    kernel::{routines::files::paths::LastLink, socket::state::Socket, state::Kernel},
};

/// By process.
#[derive(Default)]
pub(crate) struct TracedJvms(pub(super) BTreeMap<Id, TracedJvm>);

pub(super) struct TracedJvm {
    pub(super) debugger: Debugger,
    /// The debugger's end of the connection, once the agent has made that.
    pub(super) socket: Option<Socket>,
    /// The latest of the program's own threads that has run. The agent goes before all others, so its next event is of this one.
    pub(super) reporter: Id,
    /// The threads that the agent keeps suspended for their stalls.
    pub(super) stalled: Vec<(Id, JavaThread)>,
}

impl TracedJvm {
    pub(super) fn new(debugger: Debugger, first_thread: Id) -> Self {
        Self { debugger, socket: None, reporter: first_thread, stalled: Vec::new() }
    }
}

fn has_kind(kernel: &mut Kernel, path: &str, kind: mode_t) -> bool {
    let location = kernel.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
    let status = location.and_then(|location| kernel.status_at(&location));
    status.is_ok_and(|status| status.kind() == kind)
}

impl Files for Kernel {
    fn is_file(&mut self, path: &str) -> bool {
        has_kind(self, path, S_IFREG)
    }

    fn is_directory(&mut self, path: &str) -> bool {
        has_kind(self, path, S_IFDIR)
    }
}
