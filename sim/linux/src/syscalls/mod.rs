//! The system calls: one table, and a handler for each call that is emulated.

pub(crate) mod dispatch;
mod handlers;
#[cfg(test)]
mod reference;
mod row;
mod table;
