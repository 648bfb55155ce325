//! The program `orrery-sim`, whose binary only calls [`main`].

mod arguments;
mod check;
mod debugger;
mod demo;
mod dispatch;
mod exec;
mod flaky;
pub(crate) mod fuzz;
mod init;
mod init_from;
mod machine;
mod manual;
mod simulate;

pub use self::dispatch::main;
