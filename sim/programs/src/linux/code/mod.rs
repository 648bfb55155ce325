//! The analysis of executables and libraries, from their bytes alone.
//!
//! | Module | Finds |
//! | --- | --- |
//! | [`functions`], [`go`] | The bounds of functions, in tables that stripping leaves |
//! | [`interpreter`] | The dynamic loader that a program names |
//! | [`points`] | The instructions before which a thread may stall |
//! | [`stores`](mod@stores) | The memory that an instruction writes |
//! | [`symbols`], [`unwind`] | The frames of a stack, with their source lines |

mod elf;
mod functions;
mod go;
mod interpreter;
mod points;
mod runtime;
mod stores;
mod symbols;
mod unwind;

pub(crate) use self::{
    interpreter::Interpreter,
    points::{Analysis, Group, Point, PointKind, is_steppable},
    runtime::is_runtime_library,
    stores::{AddressRegisters, stores},
    symbols::{Frame, Symbols},
    unwind::FrameRegisters,
};
