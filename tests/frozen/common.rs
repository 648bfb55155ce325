//! The parts of the frozen programs that need neither `programs` nor `hooks`.
//!
//! The `frozen` test runs them. This file is also an example of the package `model`, where a build with
//! `--cfg madsim` compiles their parts that need `sim` and `model`.

#![allow(clippy::needless_for_each, clippy::match_bool, reason = "the programs are frozen")]
#![cfg_attr(not(test), allow(dead_code, unused_imports, reason = "an example has no tests"))]

#[path = "4475b2b/program.rs"]
mod program_4475b2b;
#[path = "56c93570/program.rs"]
mod program_56c93570;
#[path = "7922b694/program.rs"]
mod program_7922b694;
#[path = "97f7b88/program.rs"]
mod program_97f7b88;
#[path = "c9aa626/program.rs"]
mod program_c9aa626;
#[path = "e91573da/program.rs"]
mod program_e91573da;
