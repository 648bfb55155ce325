//! The runtimes whose source lines are places. Each has a *tracer* within the program, which reports its passes to `races`, so the search
//! knows no language.

pub(crate) mod cpython;
pub(crate) mod jvm;
