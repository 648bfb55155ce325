//! Arguments that several commands share.

use clap::Args;

use crate::core::{quorum::Level, types::is_address};

/// Connection options of the commands that read and write data.
#[derive(Args)]
pub struct ClientArgs {
    /// Client address of the node.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = client_address)]
    pub connect: String,
    /// Consistency level: one, session, quorum, all or linearizable. Each command opens a new connection, so session is
    /// equivalent to one [default: the node's default level]
    #[arg(long)]
    pub level: Option<Level>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// Connection options of the administrative commands.
#[derive(Args)]
pub struct NodeArgs {
    /// Client address of the node.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = client_address)]
    pub connect: String,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// Options of the commands that change the membership.
#[derive(Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub node: NodeArgs,
    /// Return without waiting for the change to complete.
    #[arg(long)]
    pub no_wait: bool,
}

/// Prints a usage error in clap's format and exits with 2.
pub fn exit_with_usage_error(message: impl std::fmt::Display) -> ! {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{message}\n")).exit()
}

/// An invalid address argument.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("expected a host and a port, such as 127.0.0.1:7001")]
    InvalidClient,
    #[error("expected a host and a port, such as 10.0.0.1:17001; peers cannot use port 0")]
    InvalidPeer,
    #[error("cannot advertise a wildcard address; use a specific address of this machine")]
    Wildcard,
}

/// Parses the client address of a node.
pub fn client_address(text: &str) -> Result<String, AddressError> {
    match is_address(text) {
        true => Ok(text.to_string()),
        false => Err(AddressError::InvalidClient),
    }
}
