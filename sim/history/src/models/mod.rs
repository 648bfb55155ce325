//! The workloads as recorded histories have them: with values of any type, and with less than a simulated client reports.

mod bank;
mod collections;
mod counter;
mod interface;
mod lock;
mod register;
mod search;
mod strings;
#[cfg(test)]
mod tests;
mod transactions;

pub(super) use self::{
    counter::Counter,
    interface::{Context, Effect, Model, NO_VERDICT, Recorded},
    lock::Mutex,
    register::Register,
    strings::Strings,
};
