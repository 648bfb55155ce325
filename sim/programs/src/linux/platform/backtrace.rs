//! The stack of a stopped thread.

use std::ops::Range;

use zerocopy::IntoBytes as _;

use super::{
    code_map::{CodeMapping, code_mappings},
    live_thread::LiveThread,
    processes::Processes,
};
use crate::linux::{
    abi::PAGE_BYTES,
    code::{Frame, FrameRegisters, Symbols},
};

const MAX_FRAMES: usize = 64;
/// The number of pages at the top of a stack in which returns to generated code are sought.
const SCANNED_PAGES: u64 = 3;
const MAX_FRAME_BYTES: u64 = 1_024;
const MAX_RETURNS: usize = 16;

/// Returns the frames of a thread, from the innermost. Its program has the path `executable` in the simulation.
pub(super) fn backtrace(real: &Processes, thread: &LiveThread, executable: &str) -> Vec<Frame> {
    backtrace_within(real, thread, &code_mappings(&real.memories, thread.leader, executable))
}

/// Like [`backtrace`], up to the first frame that is in none of these mappings.
pub(super) fn backtrace_within(
    real: &Processes,
    thread: &LiveThread,
    mappings: &[CodeMapping],
) -> Vec<Frame> {
    let read = |address| thread.thread.read_value(address).ok();
    let mut cache = real.symbols.borrow_mut();

    let libc::user_regs_struct { rip, rsp, rbp, .. } = thread.registers;
    let mut next = Some(FrameRegisters { instruction: rip, stack: rsp, frame: rbp });
    let mut frames = Vec::new();

    while let Some(registers) = next.filter(|_| frames.len() < MAX_FRAMES) {
        // A return address may belong to the line after the call.
        let address = registers.instruction.wrapping_sub((!frames.is_empty()).into());
        let Some(mapping) = mappings.iter().find(|mapping| mapping.addresses.contains(&address))
        else {
            break;
        };

        next = if let Some(file) = &mapping.file {
            let load = || Symbols::of(&file.read().unwrap_or_default());
            let symbols =
                cache.entry((file.name.clone(), mapping.addresses.start)).or_insert_with(load);
            let offset = address.wrapping_sub(mapping.bias(symbols.displacement));
            frames.extend(symbols.frames(&file.name, offset));
            symbols.caller(offset, registers, &read)
        } else {
            frames
                .push(Frame::without_symbols("generated code", address - mapping.addresses.start));
            registers.caller_by_pointer(&read)
        };
        next = next.filter(|caller| caller.stack > registers.stack);
    }
    frames
}

/// Returns the return addresses near the top of a thread's stack that lead to generated code.
pub(super) fn generated_returns(thread: &LiveThread, generated: &[Range<u64>]) -> Vec<u64> {
    let top = thread.registers.rsp & !7;
    let mut words = Vec::new();

    // The stack may end at any page.
    let mut end = top;
    for _ in 0..SCANNED_PAGES {
        let mut page = vec![0_u64; (PAGE_BYTES - end % PAGE_BYTES) as usize / size_of::<u64>()];
        if thread.thread.read_into(end, page.as_mut_bytes()).is_err() {
            break;
        }
        end += size_of_val(&*page) as u64;
        words.append(&mut page);
    }

    // A frame begins with the caller's frame pointer, and then the return address.
    let mut returns = Vec::new();
    for (pair, address) in words.windows(2).zip((top..).step_by(size_of::<u64>())) {
        if (address..address + MAX_FRAME_BYTES).contains(&pair[0])
            && generated.iter().any(|range| range.contains(&pair[1]))
        {
            returns.push(pair[1]);
        }
    }
    returns.truncate(MAX_RETURNS);
    returns
}
