//! Breakpoints in a real thread: `int3` in the code of files, and the debug registers for generated code, which may change at any time.

use std::{mem::offset_of, ops::Range};

use libc::{SI_KERNEL, TRAP_HWBKPT};
use nix::sys::{
    ptrace::{self, AddressType},
    signal::Signal,
};

use super::{
    ptrace::{RealThread, Stop},
    spin::TICK,
};
use crate::linux::code::is_steppable;

pub(crate) const INT3: u8 = 0xcc;
/// The addresses in a thread's debug registers. Zero stands for none.
pub(crate) type DebugRegisters = [u64; 4];

const CONTROL_REGISTER: usize = 7;
const MAX_INSTRUCTION_BYTES: usize = 15;

/// The change of one byte of code. It is left out if the program has another byte there.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Patch {
    pub(crate) address: u64,
    pub(crate) from: u8,
    pub(crate) to: u8,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum BreakpointKind {
    Software,
    Hardware,
}

/// Returns the kind of breakpoint that has caused a SIGTRAP with this `si_code`, unless a single step has.
pub(super) fn breakpoint_kind(signal_code: i32) -> Option<BreakpointKind> {
    match signal_code {
        SI_KERNEL => Some(BreakpointKind::Software),
        TRAP_HWBKPT => Some(BreakpointKind::Hardware),
        _ => None,
    }
}

/// Applies a patch. The kernel copies the page, so neither the file nor another process changes.
pub(super) fn apply(thread: RealThread, Patch { address, from, to }: Patch) {
    // An aligned word lies within one page.
    let word_address = (address & !7) as AddressType;
    let Ok(word) = ptrace::read(thread.0, word_address) else { return };

    let mut bytes = word.to_le_bytes();
    let byte = &mut bytes[address as usize % 8];
    if *byte == from {
        *byte = to;
        let _ = ptrace::write(thread.0, word_address, i64::from_le_bytes(bytes));
    }
}

/// Returns whether the host has accepted them.
pub(super) fn set_debug_registers(thread: RealThread, addresses: DebugRegisters) -> bool {
    let write = |register: usize, value: u64| {
        let offset = offset_of!(libc::user, u_debugreg) + register * size_of::<u64>();
        ptrace::write_user(thread.0, offset as AddressType, value.cast_signed()).is_ok()
    };

    // Each register has two bits that enable it. With all others clear, it stops the thread before an instruction.
    let mut control = 0;
    for (register, address) in addresses.into_iter().enumerate() {
        if address != 0 && write(register, address) {
            control |= 1 << (2 * register);
        }
    }
    write(CONTROL_REGISTER, control) && (control != 0 || addresses == DebugRegisters::default())
}

/// Runs the instruction at `address`, which must not jump to itself. The error is its fault.
fn step_past(thread: RealThread, address: u64) -> Result<u64, Stop> {
    // Only a new address counts as progress, because ticks and the end of a call stop the thread too.
    loop {
        match thread.step() {
            Stop::Signal(TICK) => {}
            Stop::Signal(Signal::SIGTRAP) => {
                let next = thread.registers().rip;
                if next != address {
                    return Ok(next);
                }
            }
            other => return Err(other),
        }
    }
}

/// Runs the instruction under a breakpoint, whose first byte is `original`. The error is its fault.
pub(super) fn step_over(thread: RealThread, address: u64, original: u8) -> Result<(), Stop> {
    apply(thread, Patch { address, from: INT3, to: original });
    let stepped = step_past(thread, address);
    apply(thread, Patch { address, from: original, to: INT3 });
    stepped.map(drop)
}

/// Runs up to `steps` instructions, as long as they are within some ranges. One that faults does so again when the thread resumes.
pub(super) fn step_within(thread: RealThread, ranges: &[Range<u64>], steps: u64) {
    let mut address = thread.registers().rip;
    for _ in 0..steps {
        let can_step = ranges.iter().any(|range| range.contains(&address))
            && thread.read(address, MAX_INSTRUCTION_BYTES).is_ok_and(|code| is_steppable(&code));
        match can_step.then(|| step_past(thread, address)) {
            Some(Ok(next)) => address = next,
            Some(Err(_)) | None => return,
        }
    }
}
