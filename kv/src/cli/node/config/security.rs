//! The security flags of `orrery serve`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;

use crate::{
    cli::args::{PASSWORD_VARIABLE, password_from_environment},
    secrets::Password,
    server::{Options, TlsMode, TlsOptions},
};

#[derive(Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// File of users, in Redis's ACL syntax. SIGHUP reloads it, and the other files here.
    #[arg(long, value_name = "FILE")]
    acl_file: Option<PathBuf>,
    /// File with the password of the default user [default: the variable ORRERY_PASSWORD, or no password]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// File with the secret that peers without TLS prove to each other. Must be the same on every node [default: the
    /// password of the default user]
    #[arg(long, value_name = "FILE")]
    peer_secret_file: Option<PathBuf>,
    /// Trust everyone who reaches the ports: listen beyond loopback without users, and admit peers that prove nothing.
    #[arg(long)]
    trusted_network: bool,
    /// Certificate of this node, in PEM format, which must name its advertised hosts. Enables TLS. `orrery certs` creates
    /// one.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// CAs of the cluster. Only nodes with a certificate from one of them can be peers.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
    /// Require of each TLS client a certificate from one of these CAs.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_client_ca: Option<PathBuf>,
    /// TLS on the client port [default: required, with --tls-cert]
    #[arg(long, value_name = "MODE", value_enum, requires = "tls_cert")]
    client_tls: Option<TlsMode>,
    /// Mutual TLS between peers [default: required, with --tls-cert]
    #[arg(long, value_name = "MODE", value_enum, requires = "tls_cert")]
    peer_tls: Option<TlsMode>,
}

impl SecurityArgs {
    /// Copies the flags, and the password in the environment, to a server's options.
    pub fn apply(&self, options: &mut Options) -> Result<()> {
        options.acl_file = self.acl_file.clone();
        options.password_file = self.password_file.clone();
        options.peer_secret_file = self.peer_secret_file.clone();
        options.trusted_network = self.trusted_network;
        let password = password_from_environment().filter(|_| self.password_file.is_none());
        let password = password.map(Password::new).transpose();
        options.password = password.with_context(|| format!("cannot use {PASSWORD_VARIABLE}"))?;
        options.tls =
            self.tls_cert.clone().zip(self.tls_key.clone()).map(|(cert, key)| TlsOptions {
                cert,
                key,
                ca: self.tls_ca.clone(),
                client_ca: self.tls_client_ca.clone(),
                clients: self.client_tls.unwrap_or_default(),
                peers: self.peer_tls.unwrap_or_default(),
            });
        Ok(())
    }
}
