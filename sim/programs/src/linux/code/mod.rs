//! The analysis of executables and libraries, from their bytes alone.
//!
//! | Module | Finds |
//! | --- | --- |
//! | [`cpython_exports`] | The state and the version of CPython |
//! | [`dispatch_table`] | The table through which CPython reaches the code of each bytecode |
//! | [`functions`], [`go`] | The bounds of functions, in tables that stripping leaves |
//! | [`interpreter`] | The dynamic loader that a program names |
//! | [`leaks`] | The instructions that reveal the host's processor |
//! | [`points`] | The instructions before which a thread may stall |
//! | [`stores`](mod@stores) | The memory that an instruction writes |
//! | [`symbols`], [`unwind`] | The frames of a stack, with their source lines |

mod cpython_exports;
mod dispatch_table;
mod elf;
mod exports;
mod frame;
mod functions;
mod go;
mod interpreter;
mod leaks;
mod points;
mod runtime;
mod stores;
mod symbols;
mod unwind;

pub(crate) use self::{
    cpython_exports::{PythonExports, PythonVersion},
    dispatch_table::EvalLoop,
    exports::exported_functions,
    frame::{Frame, Origin, SourceLine},
    interpreter::Interpreter,
    leaks::{Leak, LeakKind, Leaks},
    points::{Analysis, Group, Point, PointKind, is_steppable},
    runtime::is_runtime_library,
    stores::{AddressRegisters, stores},
    symbols::Symbols,
    unwind::FrameRegisters,
};
