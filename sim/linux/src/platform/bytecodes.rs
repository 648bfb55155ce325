//! The count of the bytecodes that CPython runs, which stops a thread after each *slice* of them.
//!
//! A thread that makes no call keeps the interpreter's lock until another has waited for 5 ms, and those must pass. A breakpoint would
//! be too slow, and a timer does not repeat. So each entry of the [dispatch table](EvalLoop) is pointed at a *trampoline* in our region, which
//! counts and jumps on. The count is part of the process's memory, so forks and snapshots keep it.

use std::fs::File;

use object::ReadCache;
use zerocopy::IntoBytes as _;

use super::{
    breakpoints::{INT3, Patch, apply_all},
    code_map::{CodeMapping, code_mappings},
    ptrace::{RealThread, SCRATCH_END, TRACER_SOURCE},
    shared_memory::Memories,
};
use crate::{abi::PAGE_BYTES, code::EvalLoop};

/// The count, whose 16 bits wrap at the end of a slice. It has a page of its own, because a write near running code is slow.
const COUNT: u64 = SCRATCH_END;
/// A byte that is set once the process has been searched for an interpreter.
const IS_SEARCHED: u64 = COUNT + 8;

const OPCODES: usize = 256;
const TRAMPOLINES: u64 = COUNT + PAGE_BYTES;
const TRAMPOLINE_BYTES: u64 = 32;
/// The offsets of a trampoline's `int3`, and of the address to which it jumps.
const TRAP: u64 = 10;
const TARGET: u64 = 24;

const _: () = assert!(TRAMPOLINES + OPCODES as u64 * TRAMPOLINE_BYTES == TRACER_SOURCE);

/// Assembles a trampoline. It changes only the flags, which no compiler keeps across an indirect jump.
fn trampoline(target: u64) -> Vec<u8> {
    [
        &[0x66, 0xff, 0x04, 0x25][..], // inc word [COUNT]
        &(COUNT as u32).to_le_bytes(),
        &[0x75, 0x01], // jnz over the trap
        &[INT3],
        &[0xff, 0x25, 7, 0, 0, 0], // jmp [TARGET]
        &[0; 7],
        &target.to_le_bytes(),
    ]
    .concat()
}

/// Starts the count in a process that has CPython. A process with one thread is spared its cost, so this comes with each new thread.
pub(super) fn count_bytecodes(memories: &Memories, process: RealThread) {
    if process.read_value(IS_SEARCHED) != Ok(0_u8) || process.write(IS_SEARCHED, &[1]).is_err() {
        return;
    }

    let mappings = code_mappings(memories, process, "");
    let Some((table, targets)) = mappings.iter().find_map(|mapping| find_table(process, mapping))
    else {
        return;
    };
    if process.write(TRAMPOLINES, &targets.map(trampoline).concat()).is_err() {
        return;
    }

    // The table is read-only, as code is.
    let entries: [u64; OPCODES] =
        std::array::from_fn(|opcode| TRAMPOLINES + opcode as u64 * TRAMPOLINE_BYTES);
    let bytes = targets.as_bytes().iter().zip(entries.as_bytes());
    let patches = (table..).zip(bytes).map(|(address, (&from, &to))| Patch { address, from, to });
    apply_all(process, &Vec::from_iter(patches));
}

/// Returns the address and the entries of the dispatch table, if a mapping has the interpreter's code.
fn find_table(process: RealThread, mapping: &CodeMapping) -> Option<(u64, [u64; OPCODES])> {
    let file = File::open(&mapping.file.as_ref()?.path).ok()?;
    let eval_loop = EvalLoop::of(&ReadCache::new(file))?;
    let bias = mapping.bias(eval_loop.displacement);

    eval_loop.tables.iter().find_map(|table| {
        let address = bias.wrapping_add(*table);
        let entries: [u64; OPCODES] = process.read_value(address).ok()?;
        let is_code = entries.iter().all(|entry| mapping.addresses.contains(entry));
        (is_code && eval_loop.is_dispatched_by(&entries, bias)).then_some((address, entries))
    })
}

/// Returns the code of the next bytecode, if the `int3` at this address has ended a slice.
pub(super) fn after_slice(thread: RealThread, address: u64) -> Option<u64> {
    if !(TRAMPOLINES..TRACER_SOURCE).contains(&address) || address % TRAMPOLINE_BYTES != TRAP {
        return None;
    }
    thread.read_value(address - TRAP + TARGET).ok()
}
