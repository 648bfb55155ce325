//! The names that a program makes up for temporary files.

use libc::{S_IRWXG, S_IRWXO, mode_t};

use crate::kernel::{fs::location::OwnPath, state::Kernel};

/// The default limit of a process's first stack. The stacks of its other threads are further away.
const FIRST_STACK_BYTES: u64 = 8 << 20;
/// All stacks of threads begin at one offset from a multiple of this, as do those of goroutines, even after they have moved.
const STACK_ALIGNMENT: u64 = 2_048;

impl Kernel {
    /// Reports a name that the current call creates exclusively, if it is likely to be a temporary one.
    ///
    /// `mkstemp`, `mkdtemp` and their kin in other languages keep other users out. Rust's directories only have the prefix.
    pub(crate) fn note_exclusive_name(&mut self, own: &OwnPath, mode: mode_t) {
        if mode & (S_IRWXG | S_IRWXO) == 0 || own.name().starts_with(".tmp") {
            own.volume.expect_temporary_name(&own.path, self.stack_height());
        }
    }

    /// Returns a number that identifies the callers of the current call, without reading its stack.
    ///
    /// Different callers rarely have frames of the same total size (Mytkowicz and others, "Inferred Call Path Profiling", 2009).
    fn stack_height(&mut self) -> u64 {
        let pointer = self.threads.thread().tracee.call().stack;
        let initial = self.threads.process().memory.program().initial_stack;

        // The first stack begins below the arguments and the environment, whose size differs between nodes.
        match initial.checked_sub(pointer) {
            Some(height) if height < FIRST_STACK_BYTES => height,
            _ => pointer % STACK_ALIGNMENT,
        }
    }
}
