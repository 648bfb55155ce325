//! The program `orrery-sim`, whose binary only calls [`main`].

mod arguments;
mod check;
mod demo;
mod dispatch;
pub(crate) mod fuzz;
mod init;
mod init_from;
mod manual;
mod simulate;

pub use self::dispatch::main;
