//! The analysis of executables and libraries, from their bytes alone.
//!
//! | Module | Finds |
//! | --- | --- |
//! | [`accesses`], [`variables`] | The shared memory that an instruction uses, and its name |
//! | [`calls`] | The call that precedes a return address |
//! | [`counter_reads`] | The instructions that read the time-stamp counter |
//! | [`coverage`] | The share of the code that has no points |
//! | [`cpython_exports`] | The state and the version of CPython |
//! | [`debug_info`] | DWARF, also if it is compressed or in other files |
//! | [`dispatch_table`] | The table through which CPython reaches the code of each bytecode |
//! | [`functions`], [`go`] | The bounds of functions, in tables that stripping leaves |
//! | [`interpreter`] | The dynamic loader that a program names |
//! | [`jumps`] | The target of an indirect jump |
//! | [`leaks`] | The instructions that reveal the host's processor |
//! | [`points`] | The instructions before which a thread may stall |
//! | [`predecessors`] | The instructions that may run just before another |
//! | [`stores`](mod@stores) | The memory that an instruction writes |
//! | [`symbols`], [`unwind`], [`go_frames`] | The frames of a stack, with their source lines |

mod accesses;
mod calls;
mod counter_reads;
mod coverage;
mod cpython_exports;
mod debug_info;
mod dispatch_table;
mod elf;
mod exports;
mod frame;
mod functions;
mod go;
mod go_frames;
mod interpreter;
mod jumps;
mod leaks;
mod points;
mod predecessors;
mod runtime;
mod stores;
mod symbols;
mod unwind;
mod variables;

pub(crate) use self::{
    accesses::{Access, Effect, effect},
    calls::{CallTarget, MAX_CALL_BYTES, is_stub},
    counter_reads::CounterReads,
    cpython_exports::{PythonExports, PythonVersion},
    debug_info::DebugFiles,
    dispatch_table::EvalLoop,
    elf::CodeSegment,
    exports::exported_functions,
    frame::{Frame, Origin, SourceLine},
    interpreter::Interpreter,
    jumps::indirect_target,
    leaks::{Leak, LeakKind, Leaks},
    points::{Analysis, Group, Point, PointKind, is_steppable},
    predecessors::{MAX_LEAD_BYTES, Neighborhood, repetition_length},
    runtime::is_runtime_library,
    stores::{AddressRegisters, stores},
    symbols::Symbols,
    unwind::FrameRegisters,
};
