//! The limits of the simulation, as they reach a process.

use std::fmt::Display;

use nix::errno::Errno;

use crate::kernel::state::Kernel;

impl Kernel {
    /// Fails a call of the current process, because the simulation has less of something than Linux may have.
    pub(crate) fn refuse_at_limit<T>(
        &mut self,
        what: impl Display,
        error: Errno,
    ) -> Result<T, Errno> {
        let executable = &self.threads.process().memory.program().executable;
        self.recorder.refuse_at_limit(format_args!("{what} in a process of {executable}"), error)
    }

    /// Fails the run if the limit on the disk has lost a store to a mapping, even in an earlier start.
    pub(crate) fn check_overflow(&mut self) {
        if let Some(error) = self.namespace.data().overflow() {
            self.recorder.exceed_disk(error);
        }
    }
}
