//! TLS on rustls, for nodes and their clients: PEM files, streams, and errors that name the file to fix.

mod crypto;
mod errors;
pub(crate) mod pem;
mod redis_verifier;
mod stream;

use std::{io, path::Path, sync::Arc};

use anyhow::{Context as _, Result};
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName, sign::SingleCertAndKey};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(crate) use self::{crypto::provider, errors::Remote};
pub use self::{errors::Files, stream::Stream};
use self::{pem::Identity, redis_verifier::RedisVerifier};

/// Returns the name that the certificate at `host:port` must have.
pub(crate) fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let invalid = |_| io::Error::other(format!("{host} is not a valid name for a certificate"));
    ServerName::try_from(host.to_string()).map_err(invalid)
}

/// The connecting side of TLS.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) files: Arc<Files>,
}

impl Connector {
    /// Trusts `roots`, which come from the file `ca`, and presents `identity` if a server asks for one.
    pub(crate) fn new(
        roots: Arc<RootCertStore>,
        ca: Option<&Path>,
        identity: Option<&Identity>,
    ) -> Result<Self> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .context("no TLS version is available")?
            .with_root_certificates(roots);
        let config = match identity {
            Some(identity) => builder
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone()))),
            None => builder.with_no_client_auth(),
        };
        let certificate = identity.map(|identity| identity.path.clone());
        let files = Files { ca: ca.map(Path::to_path_buf), certificate, remote: Remote::Orrery };
        Ok(Self { config: Arc::new(config), files: Arc::new(files) })
    }

    /// Like [`Connector::new`], for a Redis server. Without a CA file, the rules of the Web PKI apply in full.
    pub(crate) fn for_redis(
        ca: Option<&Path>,
        identity: Option<&Identity>,
        accepts_any_name: bool,
    ) -> Result<Self> {
        let roots = ca.map(pem::roots).transpose()?.unwrap_or_else(pem::system_roots);
        let mut connector = Self::new(roots, ca, identity)?;
        Arc::make_mut(&mut connector.files).remote = Remote::Redis;
        if let Some(ca) = ca {
            let verifier = Arc::new(RedisVerifier::load(ca, accepts_any_name)?);
            Arc::make_mut(&mut connector.config).dangerous().set_certificate_verifier(verifier);
        }
        Ok(connector)
    }

    /// Performs the handshake with the server at `address`. In TLS 1.3, a server's rejection of our certificate fails
    /// the first read instead.
    pub(crate) async fn connect(&self, address: &str, socket: TcpStream) -> io::Result<Stream> {
        let handshake =
            TlsConnector::from(self.config.clone()).connect(server_name(address)?, socket);
        let stream = handshake.await.map_err(|error| self.files.explain_handshake(error))?;
        Ok(Stream::Tls(Box::new(stream.into()), self.files.clone()))
    }
}
