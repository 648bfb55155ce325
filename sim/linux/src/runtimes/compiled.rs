//! Machine code, whose places get breakpoints and whose stacks have unwinding tables.

use super::runtime::Runtime;
use crate::{abi::Id, code::Frame, kernel::state::Kernel, supervision::stall::Place};

pub(crate) struct Compiled;

impl Runtime for Compiled {
    fn arm(&self, kernel: &mut Kernel) {
        kernel.prepare_breakpoints();
    }

    fn watch_stall(&self, kernel: &mut Kernel, thread: Id, place: &Place) {
        kernel.begin_conflict_search(thread, place);
    }

    fn stack(&self, kernel: &Kernel, thread: Id) -> Vec<Frame> {
        kernel.existing_thread(thread).tracee.backtrace(&kernel.files_of(thread))
    }
}
