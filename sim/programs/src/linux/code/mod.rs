//! The analysis of executables and libraries, from their bytes alone.
//!
//! | Module | Finds |
//! | --- | --- |
//! | [`functions`], [`go`] | The bounds of functions, in tables that stripping leaves |
//! | [`points`] | The instructions before which a thread may stall |
//! | [`symbols`], [`unwind`] | The frames of a stack, with their source lines |

mod elf;
mod functions;
mod go;
mod points;
mod runtime;
mod symbols;
mod unwind;

pub(crate) use self::{
    points::{Analysis, Group, Point, PointKind, is_steppable},
    runtime::is_runtime_library,
    symbols::{Frame, Symbols},
    unwind::FrameRegisters,
};
