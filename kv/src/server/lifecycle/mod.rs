//! A server process, from startup to exit.

pub(super) mod embedded;
pub(super) mod listener;
pub(super) mod member;
mod open_files;
pub(super) mod serve;
pub(super) mod socketless;
#[cfg(test)]
mod test_ports;
pub(super) mod watchdog;
