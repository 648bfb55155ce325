//! Breakpoints in a real thread: `int3` in the code of files, and the debug registers for generated code, which may change at any time.

use std::{fs::File, mem::offset_of, ops::Range, os::unix::fs::FileExt as _};

use libc::{SI_KERNEL, TRAP_HWBKPT};
use nix::sys::{
    ptrace::{
        AddressType, {self},
    },
    signal::Signal,
};

use super::ptrace::{RealThread, Stop, TICK};
use crate::{abi::PAGE_BYTES, code::is_steppable};

pub(crate) const INT3: u8 = 0xcc;
/// The addresses in a thread's debug registers. Zero stands for none.
pub(crate) type DebugRegisters = [u64; 4];

pub(super) const STATUS_REGISTER: usize = 6;
pub(super) const CONTROL_REGISTER: usize = 7;
/// The number of patches in one page from which it is read and written at once.
const MIN_BULK_PATCHES: usize = 3;
pub(super) const MAX_INSTRUCTION_BYTES: usize = 15;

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

/// The event at which a debug register stops a thread, with its bits in the control register.
#[derive(Clone, Copy)]
pub(super) enum Condition {
    /// It stops before the instruction. For the others, it stops after that.
    Execution = 0b00,
    Write = 0b01,
    Access = 0b11,
}

/// Returns the kind of breakpoint that has caused a SIGTRAP with this `si_code`, unless a single step has.
pub(super) fn breakpoint_kind(signal_code: i32) -> Option<BreakpointKind> {
    match signal_code {
        SI_KERNEL => Some(BreakpointKind::Software),
        TRAP_HWBKPT => Some(BreakpointKind::Hardware),
        _ => None,
    }
}

/// Applies patches, fastest if they are in ascending order. The kernel copies their pages, so neither a file nor another process changes.
pub(super) fn apply_all(thread: RealThread, patches: &[Patch]) {
    let open =
        || File::options().read(true).write(true).open(format!("/proc/{}/mem", thread.0)).ok();
    let mut memory = None;

    for page in patches.chunk_by(|one, next| one.address / PAGE_BYTES == next.address / PAGE_BYTES)
    {
        let bulk = (page.len() >= MIN_BULK_PATCHES)
            .then(|| memory.get_or_insert_with(open).as_ref())
            .flatten();

        // A kernel may forbid such writes to code.
        if bulk.is_none_or(|memory| apply_to_page(memory, page).is_err()) {
            for patch in page {
                apply(thread, *patch);
            }
        }
    }
}

fn apply_to_page(memory: &File, patches: &[Patch]) -> std::io::Result<()> {
    let start = patches[0].address / PAGE_BYTES * PAGE_BYTES;
    let mut page = [0; PAGE_BYTES as usize];
    memory.read_exact_at(&mut page, start)?;

    for Patch { address, from, to } in patches {
        let byte = &mut page[(address - start) as usize];
        if byte == from {
            *byte = *to;
        }
    }
    memory.write_all_at(&page, start)
}

fn apply(thread: RealThread, Patch { address, from, to }: Patch) {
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

fn debug_register_offset(register: usize) -> AddressType {
    (offset_of!(libc::user, u_debugreg) + register * size_of::<u64>()) as AddressType
}

pub(super) fn read_debug_register(thread: RealThread, register: usize) -> Option<u64> {
    ptrace::read_user(thread.0, debug_register_offset(register)).ok().map(i64::cast_unsigned)
}

/// Returns whether the host has accepted the value.
pub(super) fn write_debug_register(thread: RealThread, register: usize, value: u64) -> bool {
    ptrace::write_user(thread.0, debug_register_offset(register), value.cast_signed()).is_ok()
}

/// Returns the bits of the control register that enable a debug register, for 1, 2, 4 or 8 aligned bytes.
pub(super) fn control_bits(register: usize, condition: Condition, bytes: u64) -> u64 {
    let length = if bytes == 8 { 0b10 } else { bytes - 1 };
    1 << (2 * register) | (condition as u64 | length << 2) << (16 + 4 * register)
}

/// Returns whether the host has accepted them.
pub(super) fn set_debug_registers(thread: RealThread, addresses: DebugRegisters) -> bool {
    let write = |register, value| write_debug_register(thread, register, value);

    let mut control = 0;
    for (register, address) in addresses.into_iter().enumerate() {
        if address != 0 && write(register, address) {
            control |= control_bits(register, Condition::Execution, 1);
        }
    }
    write(CONTROL_REGISTER, control) && (control != 0 || addresses == DebugRegisters::default())
}

/// Runs the instruction at `address`, which must not jump to itself. The error is its fault.
fn step_past(thread: RealThread, address: u64) -> Result<u64, Stop> {
    // Only a new address counts as progress, because ticks and the end of a call stop the thread too.
    loop {
        let (stop, registers) = thread.step()?;
        match stop {
            Stop::Signal(Signal::SIGTRAP) if registers.rip != address => return Ok(registers.rip),
            Stop::Signal(TICK | Signal::SIGTRAP) => {}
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
