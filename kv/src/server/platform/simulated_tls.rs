//! The simulated platform has no TLS, so that a simulation does not have to compile it.

use std::{io, path::Path};

use anyhow::{Result, bail};

use crate::server::config::{settings::Settings, tls_options::TlsOptions};
pub use crate::simnet::TcpStream as Stream;

/// Passes every connection through.
#[derive(Default)]
pub struct Tls(());

impl Tls {
    pub fn load(_: &TlsOptions, _: &Settings) -> Result<Self> {
        bail!("a simulated server cannot use TLS")
    }

    pub fn protects(_: &Stream) -> bool {
        false
    }

    pub fn fingerprint(_: &TlsOptions) -> u64 {
        0
    }

    pub fn is_loaded_from(&self, _: u64) -> bool {
        true
    }

    pub fn ca_expiry(&self) -> Option<(i64, &Path)> {
        None
    }

    pub fn expires_at(&self) -> Option<i64> {
        None
    }

    pub async fn accept_client(&self, socket: Stream) -> io::Result<Stream> {
        Ok(socket)
    }

    pub async fn accept_peer(&self, socket: Stream) -> io::Result<Stream> {
        Ok(socket)
    }

    pub async fn connect_peer(&self, _: &str, socket: Stream) -> io::Result<Option<Stream>> {
        Ok(Some(socket))
    }
}
