//! The description of a call in the notation of strace.
//!
//! The types of a handler's parameters give their formats, and the call's row adds what a type does not say. A pointer shows the
//! bytes that the handler has moved through it. So no list says which pointers are results, or how long a buffer is.

mod call;
pub(crate) mod format;
mod parameter;
mod structures;
mod symbols;
mod text;
mod transfers;

pub(crate) use self::{
    call::{Caller, Signature, TracedCall},
    parameter::Parameter,
    symbols::signal as signal_symbol,
};
