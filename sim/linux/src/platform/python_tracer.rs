//! The start of `tracer.py` in a process that has CPython.
//!
//! The supervisor makes a stopped thread call `Py_AddPendingCall(PyRun_SimpleString, source)`. The first is the part of the C API that
//! is safe without the interpreter's lock, and the main thread then runs the source between two bytecodes. So no file, variable or flag
//! of the program changes, and an isolated or an embedded interpreter is traced like any other.

use std::fs::File;

use object::ReadCache;
use zerocopy::IntoBytes as _;

use super::{
    code_map::code_mappings,
    live_thread::LiveThread,
    processes::{Handle, Processes},
    ptrace::{NO_CALL, REGION_END, Registers, STUB_TRAP, Stop, TRACER_SOURCE, lost_control},
};
use crate::code::exported_functions;

const SOURCE: &str = include_str!("tracer.py");
/// The bytes below the stack pointer that a leaf function may use.
const RED_ZONE_BYTES: u64 = 128;
/// The length of the stub's `mov rbx, rax`.
const MOVE_BYTES: u64 = 3;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Attachment {
    /// The process has no CPython.
    Absent,
    /// It has one that has not been initialized, or whose queue of pending calls is full.
    Postponed,
    Pending,
}

/// Returns the program that runs the tracer in a namespace of its own. Comments would only take space.
fn program() -> Vec<u8> {
    let lines =
        SOURCE.lines().map(|line| if line.trim_start().starts_with('#') { "" } else { line });
    let text = serde_json::to_string(&Vec::from_iter(lines).join("\n")).expect("a string is JSON");
    format!("exec(compile({text}, '<orrery-sim>', 'exec'), {{}})\0").into_bytes()
}

/// Calls a function of the program that makes no system call, and returns its `int`. The thread must be at a `clone`, whose wrapper is a
/// function too, so that no vector register is live.
fn call(thread: &mut LiveThread, function: u64, [rdi, rsi]: [u64; 2]) -> Option<i32> {
    let rsp = ((thread.registers.rsp.checked_sub(2 * RED_ZONE_BYTES)?) & !15) - 8;

    // The function returns to code that saves its result, and stops.
    let return_address = STUB_TRAP - MOVE_BYTES;
    thread.write(rsp, return_address.as_bytes()).ok()?;
    let registers =
        Registers { rip: function, rsp, rdi, rsi, orig_rax: NO_CALL, ..thread.registers };
    let stop = thread.divert(registers);

    let end = thread.thread.registers();
    if stop != Stop::Call || end.rsp != rsp + 8 {
        lost_control("CPython has not returned from the call that starts the tracing of lines");
    }
    Some(end.rbx as i32)
}

/// Queues the tracer in the process of a thread that has just created another.
pub(super) fn attach(real: &mut Processes, handle: Handle) -> Attachment {
    let mappings = code_mappings(&real.memories, real.threads[&handle].leader, "");
    let functions = mappings.iter().find_map(|mapping| {
        let file = ReadCache::new(File::open(&mapping.file.as_ref()?.path).ok()?);
        let names = ["Py_IsInitialized", "Py_AddPendingCall", "PyRun_SimpleString"];
        let addresses = exported_functions(&file, names)?
            .map(|position| mapping.bias(0).wrapping_add(position));
        addresses.iter().all(|address| mapping.addresses.contains(address)).then_some(addresses)
    });
    let Some([is_initialized, add_pending_call, run_string]) = functions else {
        return Attachment::Absent;
    };

    let program = program();
    assert!(program.len() as u64 <= REGION_END - TRACER_SOURCE, "the tracer fits in our region");
    let thread = real.thread(handle);
    let is_pending = call(thread, is_initialized, [0, 0]).is_some_and(|answer| answer != 0)
        && thread.write(TRACER_SOURCE, &program).is_ok()
        && call(thread, add_pending_call, [run_string, TRACER_SOURCE]) == Some(0);
    if is_pending { Attachment::Pending } else { Attachment::Postponed }
}
