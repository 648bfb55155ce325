//! The conditions under which a thread runs its own code, and the reasons for which it stops.

use libc::c_int;

use super::{
    breakpoints::{DebugRegisters, Patch},
    instructions::Destination,
    loop_heads::{Finding, Inquiry},
    watchpoints::{Hit, Watchlist},
};
use crate::supervision::wait_loop::LoopHead;

/// Why a thread has stopped running its own code.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Trap {
    /// It is about to make a system call.
    Call,
    /// It has read the time-stamp counter.
    Counter,
    /// It has executed RDRAND or RDSEED, and needs the number.
    Random(Destination),
    /// Its process has run a [slice](super::bytecodes) of bytecodes.
    Slice { instruction: u64 },
    /// An instruction has faulted. The thread must enter a handler, or end.
    Fault { signal: c_int, instruction: u64 },
    /// It has executed the `int3` at this address, which may be the program's own. If so, it has faulted.
    Breakpoint { address: u64, r14: u64 },
    /// It has reached the address in one of its debug registers.
    DebugRegister(u64),
    /// It has made an access that conflicts with one of its [`Watchlist`].
    Watchpoint(Hit),
    /// It waits in a cycle, and has stopped at the same instruction as in every run.
    Spin { instruction: u64 },
    /// It has used the seconds of its [`Resumption`], and has stopped at a random instruction.
    Computation { instruction: u64, finding: Option<Finding> },
}

/// The conditions under which a thread runs its own code.
#[derive(Clone, Hash)]
pub(crate) struct Resumption {
    /// The value of the time-stamp counter, unless the vDSO has shown a later uptime.
    pub(crate) counter: u64,
    pub(crate) cores: u32,
    /// Whether it must pass the breakpoint at its next instruction, and the first byte of that if the breakpoint is a stall's.
    pub(crate) is_at_breakpoint: bool,
    pub(crate) original: Option<u8>,
    /// They belong to each request, because a snapshot does not keep them.
    pub(crate) debug_registers: DebugRegisters,
    pub(crate) watchlist: Watchlist,
    /// The instructions that have breakpoints during this request.
    pub(crate) loop_heads: Vec<LoopHead>,
    /// The CPU time after which it stops, and what is then wanted of its loop.
    pub(crate) seconds: u32,
    pub(crate) inquiry: Option<Inquiry>,
}

impl Resumption {
    /// Returns the byte under the breakpoint that the thread must pass at its next instruction, if it must. `removals` are those of the
    /// heads of loops.
    pub(super) fn original_at(&self, next: u64, removals: &[Patch]) -> Option<u8> {
        let head = removals.iter().find(|patch| self.is_at_breakpoint && patch.address == next);
        self.original.or(head.map(|patch| patch.to))
    }
}
