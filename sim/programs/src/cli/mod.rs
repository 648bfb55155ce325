//! The program `orrery-sim`.

mod arguments;
mod check;
mod demo;
mod dispatch;
mod exec;
pub(crate) mod fuzz;
mod init;
mod init_from;
mod manual;
mod simulate;

pub use self::dispatch::main;
