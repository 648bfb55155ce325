//! One server process: its protocol, limits, log and command line.

mod bad_input;
mod client_memory;
mod command_line;
mod connection_limits;
mod log;
mod mock_node;
mod protocol;
mod serve;
mod sizes;
mod test_support;
mod version;
