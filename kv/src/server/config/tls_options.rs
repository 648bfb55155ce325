//! The TLS options of a node.

use std::path::PathBuf;

/// Whether a port uses TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, strum::Display)]
#[strum(serialize_all = "lowercase")]
#[non_exhaustive]
pub enum TlsMode {
    /// Only TLS.
    #[default]
    Required,
    /// TLS and plaintext, while a running cluster moves to TLS. This protects nothing.
    Optional,
    /// Only plaintext.
    Off,
}

/// The certificate of a node, and where it is used. All files are in PEM format.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsOptions {
    /// The node's certificate, followed by any intermediate ones. It must name the advertised hosts.
    pub cert: PathBuf,
    /// The certificate's unencrypted private key.
    pub key: PathBuf,
    /// The cluster's CAs. Anyone with a node certificate from one of them can join. Required unless `peers` is off.
    pub ca: Option<PathBuf>,
    /// If set, a client that uses TLS must present a certificate from one of these CAs. The default is `None`.
    pub client_ca: Option<PathBuf>,
    /// The mode of the client port. The default is required.
    pub clients: TlsMode,
    /// The mode of peer links, in both directions. The default is required.
    pub peers: TlsMode,
}

impl TlsOptions {
    /// Requires TLS of clients, and mutual TLS of peers. Set [`TlsOptions::ca`] as well.
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let cert = cert.into();
        let key = key.into();
        let mode = TlsMode::Required;
        Self { cert, key, ca: None, client_ca: None, clients: mode, peers: mode }
    }
}
