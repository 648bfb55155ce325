//! Arguments that several commands share.

use std::{
    ffi::OsStr, os::unix::ffi::OsStringExt as _, path::PathBuf, sync::OnceLock, time::Duration,
};

use anyhow::Result;
use clap::{Args, builder::TypedValueParser, error::ErrorKind};

use super::units::duration_in;
use crate::{
    client::options::{ConnectOptions, Credentials, Endpoint},
    core::{quorum::Level, types::is_address},
    log,
};

/// The variable that holds a password. No flag does, because other users can see a process's arguments.
pub const PASSWORD_VARIABLE: &str = "ORRERY_PASSWORD";

/// Returns the password in the environment, if the variable is set.
pub fn password_from_environment() -> Option<Vec<u8>> {
    std::env::var_os(PASSWORD_VARIABLE)
        .map(|password| crate::secrets::without_line_ends(&password.into_vec()).into())
}

/// The node to connect to, and how.
#[derive(Args)]
pub struct ConnectArgs {
    /// Client address of the node, or a URL: redis://[USER@]HOST:PORT, or rediss:// for TLS.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = EndpointParser)]
    connect: Endpoint,
    /// User to log in as [default: default]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File with the user's password [default: the variable ORRERY_PASSWORD]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust the CAs in this file [default for rediss://: those of the operating system]
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate, for nodes that require one.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Time to wait for a connection, and for each reply, from 1ms to 1d.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration_in("1ms", "1d", None))]
    pub reply_timeout: Duration,
    #[arg(skip)]
    credentials: OnceLock<Credentials>,
}

impl ConnectArgs {
    /// Returns the node's `host:port`.
    pub fn address(&self) -> &str {
        &self.connect.address
    }

    /// Returns the credentials. The first call reads their files.
    pub(super) fn credentials(&self) -> Result<&Credentials> {
        if let Some(credentials) = self.credentials.get() {
            return Ok(credentials);
        }
        if self.connect.password.is_some() {
            log::print_stderr(
                "warning: other users can see a password in --connect; use --password-file",
            );
        }
        let options = ConnectOptions {
            user: self.user.clone(),
            password: password_from_environment().filter(|password| !password.is_empty()),
            password_file: self.password_file.clone(),
            ca_file: self.tls_ca.clone(),
            identity: self.tls_cert.clone().zip(self.tls_key.clone()),
        };
        let credentials = options.load(std::slice::from_ref(&self.connect))?;
        Ok(self.credentials.get_or_init(|| credentials))
    }
}

/// Parses an address or a URL. Unlike clap's own errors, its errors do not quote a URL, which may hold a password.
#[derive(Clone)]
pub(super) struct EndpointParser;

impl TypedValueParser for EndpointParser {
    type Value = Endpoint;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Endpoint, clap::Error> {
        let name =
            arg.and_then(clap::Arg::get_long).map_or("URL".into(), |long| format!("--{long}"));
        let endpoint = Endpoint::parse(&value.to_string_lossy()).map_err(|error| {
            clap::Error::raw(
                ErrorKind::ValueValidation,
                format!("invalid value for '{name}': {error}\n"),
            )
        })?;
        client_address.parse_ref(command, arg, endpoint.address.as_ref()).map(|_| endpoint)
    }
}

/// Connection options of the commands that read and write data.
#[derive(Args)]
// These commands wait for nothing but replies. Some of the others have a `--timeout` for their entire work.
#[command(mut_arg("reply_timeout", |arg| arg.long("timeout").alias("reply-timeout")))]
pub struct ClientArgs {
    /// Consistency level: one, session, quorum, all or linearizable. Each command opens a new connection, so session is
    /// equivalent to one [default: the node's default level]
    #[arg(long)]
    pub level: Option<Level>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connect: ConnectArgs,
}

/// Connection options of the administrative commands.
#[derive(Args)]
pub struct NodeArgs {
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connect: ConnectArgs,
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
    clap::Error::raw(ErrorKind::ValueValidation, format!("{message}\n")).exit()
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
    if is_address(text) { Ok(text.to_string()) } else { Err(AddressError::InvalidClient) }
}
