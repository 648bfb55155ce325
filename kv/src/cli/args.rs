//! Arguments that several commands share.

use clap::Args;

use crate::core::{quorum::Level, types::is_address};

/// How a command reaches a node.
#[derive(Args)]
pub struct ClientArgs {
    /// The node's address for clients.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = client_address)]
    pub connect: String,
    /// What to wait for: one, session (here the same as one: this connection ends at once), quorum, all or
    /// linearizable. By default, what the node uses.
    #[arg(long)]
    pub level: Option<Level>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// How an operator reaches a node.
#[derive(Args)]
pub struct NodeArgs {
    /// The node's address for clients.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = client_address)]
    pub connect: String,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// How an operator changes the ring.
#[derive(Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub node: NodeArgs,
    /// Do not wait until the ring shows it.
    #[arg(long)]
    pub no_wait: bool,
}

/// Ends this process as clap does where arguments make no sense.
pub fn wrong_usage(why: impl std::fmt::Display) -> ! {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{why}\n")).exit()
}

/// Why a text is no address that could be used.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("expected a host and a port, such as 127.0.0.1:7001")]
    OfClients,
    #[error("expected a host and a port, such as 10.0.0.1:17001; peers cannot use port 0")]
    OfPeers,
    #[error("others connect to it: give one address of this machine, not all of them")]
    Wildcard,
}

/// An address at which somebody listens.
pub fn client_address(text: &str) -> Result<String, AddressError> {
    match is_address(text) {
        true => Ok(text.to_string()),
        false => Err(AddressError::OfClients),
    }
}
