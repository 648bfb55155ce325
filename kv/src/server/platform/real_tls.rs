//! TLS on a node's ports. A port serves TLS and plaintext at the same number, and distinguishes them by the first bytes.
//!
//! A certificate *chain* starts with its holder's own certificate, which the intermediate ones follow.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use rustls::{
    RootCertStore, ServerConfig,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    pki_types::{CertificateDer, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};
use tokio_rustls::TlsAcceptor;
use tracing::warn;
use x509_parser::time::ASN1Time;

pub use crate::tls::Stream;
use crate::{
    secrets::read_text,
    server::config::{
        settings::Settings,
        tls_options::{TlsMode, TlsOptions},
    },
    tls::{
        Connector, Files, Remote,
        pem::{self, Identity},
        provider, server_name,
    },
};

/// A fatal `protocol_version` alert, by which a plaintext peer learns that TLS is required.
/// The bytes are the record type (alert), the version (3.3), the length (2), the level (fatal) and the
/// alert's code.
const PEER_REJECTION: &[u8] = &[0x15, 3, 3, 0, 2, 2, 70];
const CLIENT_REJECTION: &[u8] =
    b"-ERR this port requires TLS: use a rediss:// URL, redis-cli --tls, or orrery --tls-ca\r\n";
const HTTP_REJECTION: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\nthis port requires TLS: use https://\n";
/// The longest request line by which a plaintext client is recognized as one of HTTP.
const MAX_REQUEST_LINE_BYTES: usize = 2_048;
/// How long a rejected connection stays open, so that the other side can read why.
const LINGER: Duration = Duration::from_millis(300);

/// A node's loaded certificate and CAs. The default has no TLS.
#[derive(Default)]
pub struct Tls {
    /// `None` if TLS is off for clients.
    clients: Option<Port>,
    /// `None` if TLS is off between peers.
    peers: Option<PeerTls>,
    /// The earliest expiry in the node's chain, in Unix seconds.
    expires_at: Option<i64>,
    /// The earliest expiry among the CAs, in Unix seconds, and the file of that CA.
    ca_expiry: Option<(i64, PathBuf)>,
    /// A hash of the files. It is taken before they are loaded, so that a change during the load causes a reload.
    fingerprint: u64,
}

/// Both directions of the peer links.
struct PeerTls {
    port: Port,
    connector: Connector,
    /// The cluster's CAs.
    roots: Arc<RootCertStore>,
}

/// The accepting side of a port.
struct Port {
    acceptor: TlsAcceptor,
    /// The paths that error messages name.
    files: Arc<Files>,
    /// Whether plaintext connections are rejected.
    is_required: bool,
}

impl Tls {
    /// Loads the files, and checks that peers would accept the certificate.
    pub fn load(options: &TlsOptions, settings: &Settings) -> Result<Self> {
        ensure!(
            options.client_ca.is_none() || options.clients != TlsMode::Off,
            "--tls-client-ca cannot require certificates of clients while --client-tls is off"
        );

        let fingerprint = Self::fingerprint(options);
        let identity = Identity::load(&options.cert, &options.key)?;

        // Find the CA that expires first, to report it. rustls ignores the expiry of a CA, but most clients do not.
        let cas = options.ca.iter().chain(&options.client_ca);
        let expiries = cas.filter_map(|ca| Some((pem::ca_expiry(ca)?, ca.clone())));
        let expires_at = Some(identity.expires_at);
        let ca_expiry = expiries.min();
        let mut tls = Self { expires_at, ca_expiry, fingerprint, ..Self::default() };

        if options.clients != TlsMode::Off {
            let ca = options.client_ca.as_deref();
            let verifier = match ca {
                Some(ca) => client_verifier(pem::roots(ca)?)?,
                None => WebPkiClientVerifier::no_client_auth(),
            };
            tls.clients = Some(Port::new(&identity, verifier, ca, options.clients)?);
        }
        if options.peers != TlsMode::Off {
            tls.peers = Some(PeerTls::load(&identity, options, settings)?);
        }

        if tls.clients.is_some()
            && check_name(&identity.key.cert[0], &settings.advertise_client).is_err()
        {
            warn!(
                certificate = %options.cert.display(),
                address = settings.advertise_client,
                "the certificate does not name the advertised client address; cluster clients and backups will reject it"
            );
        }
        tls.warn_of_expired_ca();
        Ok(tls)
    }

    /// Returns whether a connection uses TLS. Between peers, each has then checked the other's certificate.
    pub fn protects(stream: &Stream) -> bool {
        matches!(stream, Stream::Tls(..))
    }

    /// An expired CA is not an error, because it may be unused.
    fn warn_of_expired_ca(&self) {
        let now = ASN1Time::now().timestamp();
        if let Some((expired_at, file)) = self.ca_expiry()
            && expired_at < now
        {
            warn!(
                file = %file.display(),
                expired_at,
                "a CA has expired; this node still trusts it, but most clients do not; renew or remove it"
            );
        }
    }

    /// Hashes the contents of the files. Their times would miss a replacement that preserves them.
    pub fn fingerprint(options: &TlsOptions) -> u64 {
        let mut hasher = DefaultHasher::new();
        let identity = [&options.cert, &options.key];
        for path in identity.into_iter().chain(&options.ca).chain(&options.client_ca) {
            read_text(path).ok().hash(&mut hasher);
        }
        hasher.finish()
    }

    pub fn is_loaded_from(&self, fingerprint: u64) -> bool {
        self.fingerprint == fingerprint
    }

    /// Returns the earliest expiry among the certificate and its chain, in Unix seconds.
    pub fn expires_at(&self) -> Option<i64> {
        self.expires_at
    }

    /// Returns the earliest expiry among the CAs, and its file.
    pub fn ca_expiry(&self) -> Option<(i64, &Path)> {
        self.ca_expiry.as_ref().map(|(at, file)| (*at, file.as_path()))
    }

    /// Waits for a client's first byte, and performs the handshake if it begins one.
    pub async fn accept_client(&self, socket: TcpStream) -> io::Result<Stream> {
        match &self.clients {
            Some(port) => port.accept(socket, CLIENT_REJECTION).await,
            None => Ok(socket.into()),
        }
    }

    /// Like [`Tls::accept_client`], for a peer, which must present a node certificate.
    pub async fn accept_peer(&self, socket: TcpStream) -> io::Result<Stream> {
        let Some(PeerTls { port, roots, .. }) = &self.peers else { return Ok(socket.into()) };
        let stream = port.accept(socket, PEER_REJECTION).await?;

        if let Stream::Tls(tls, files) = &stream {
            // The cluster's CA may also sign client certificates, which must not admit a peer.
            let (_, connection) = tls.get_ref();
            check_node_usage(connection.peer_certificates().unwrap_or_default(), roots)
                .map_err(|error| files.explain(io::Error::other(error)))?;
        }
        Ok(stream)
    }

    /// Performs the handshake with the peer that advertises `address`. Returns `None` if the caller should connect again
    /// in plaintext.
    pub async fn connect_peer(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> io::Result<Option<Stream>> {
        let Some(PeerTls { port, connector, .. }) = &self.peers else {
            return Ok(Some(socket.into()));
        };
        match connector.connect(address, socket).await {
            // `Unsupported` means that the peer does not speak TLS.
            Err(error) if error.kind() == ErrorKind::Unsupported && !port.is_required => Ok(None),
            connected => connected.map(Some),
        }
    }
}

impl PeerTls {
    /// Loads the cluster's CAs, and checks this node's certificate as its peers will.
    fn load(identity: &Identity, options: &TlsOptions, settings: &Settings) -> Result<Self> {
        let ca =
            options.ca.as_deref().context("TLS between peers needs the cluster's CA (--tls-ca)")?;
        let roots = pem::roots(ca)?;
        let verifier = client_verifier(roots.clone())?;
        let port = Port::new(identity, verifier.clone(), Some(ca), options.peers)?;

        // A node both accepts and dials, so peers check its certificate as a server's and as a client's.
        let chain = &identity.key.cert;
        let checked = check_node_usage(chain, &roots)
            .and_then(|()| verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()))
            .and_then(|_| check_name(&chain[0], &settings.advertise_peer));
        if let Err(error) = checked {
            let reason = match error {
                rustls::Error::InvalidCertificate(error) => {
                    anyhow!("it {}", port.files.describe(&error))
                }
                other => other.into(),
            };
            let context = format!("cannot use the certificate {}", options.cert.display());
            return Err(reason.context(context));
        }

        let connector = Connector::new(roots.clone(), Some(ca), Some(identity))?;
        Ok(Self { port, connector, roots })
    }
}

impl Port {
    fn new(
        identity: &Identity,
        verifier: Arc<dyn ClientCertVerifier>,
        ca: Option<&Path>,
        mode: TlsMode,
    ) -> Result<Self> {
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone())));

        let files = Files {
            ca: ca.map(Path::to_path_buf),
            certificate: Some(identity.path.clone()),
            remote: Remote::Orrery,
        };
        let is_required = mode == TlsMode::Required;
        Ok(Self { acceptor: Arc::new(config).into(), files: Arc::new(files), is_required })
    }

    /// Accepts a connection with or without TLS. If TLS is required, a plaintext one is sent `rejection` and
    /// closed.
    /// Fails with `UnexpectedEof` if the other side closes without sending anything, as a health probe does.
    async fn accept(&self, mut socket: TcpStream, rejection: &[u8]) -> io::Result<Stream> {
        let mut start = [0; 3];
        let length = socket.peek(&mut start).await?;
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        // A TLS handshake starts with its record type, 0x16, and a version from 3.1 to 3.4; only a part may have arrived.
        // No command starts like this. Nor does a peer's handshake, for which these bytes would be too large a length.
        let is_handshake = matches!(start[..length], [0x16] | [0x16, 3] | [0x16, 3, 1..=4]);
        if is_handshake {
            return match self.acceptor.accept(socket).into_fallible().await {
                Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()), self.files.clone())),
                Err((error, socket)) => {
                    let explained = self.files.explain(error);
                    close_rejected(socket).await;
                    Err(explained)
                }
            };
        }

        if !self.is_required {
            return Ok(socket.into());
        }

        let rejection = if is_http(&socket).await? { HTTP_REJECTION } else { rejection };
        socket.write_all(rejection).await?;
        close_rejected(socket).await;
        Err(io::Error::other("plaintext on a port that requires TLS"))
    }
}

/// Discards a connection's input for a while, and closes it. Closing with unread input would reset the connection, and
/// the reason for the rejection could be lost.
async fn close_rejected(mut socket: TcpStream) {
    let _ = socket.shutdown().await;
    let _ = timeout(LINGER, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await;
}

/// Returns whether the input so far starts with an HTTP request line.
async fn is_http(socket: &TcpStream) -> io::Result<bool> {
    let mut input = vec![0; MAX_REQUEST_LINE_BYTES];
    let length = socket.peek(&mut input).await?;
    let line = input[..length].split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default();
    Ok(line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0"))
}

/// Returns a verifier that requires a client certificate signed by one of `roots`.
fn client_verifier(roots: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>> {
    Ok(WebPkiClientVerifier::builder_with_provider(roots, provider()).build()?)
}

/// Checks that one of `roots` has signed a chain for use by a server.
fn check_node_usage(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
) -> Result<(), rustls::Error> {
    let (own, intermediates) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    let own = own.try_into()?;
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &own,
        roots,
        intermediates,
        UnixTime::now(),
        algorithms,
    )
}

/// Checks that a certificate is valid for the host of `address`.
fn check_name(certificate: &CertificateDer<'_>, address: &str) -> Result<(), rustls::Error> {
    let name = server_name(address).map_err(|error| rustls::Error::General(error.to_string()))?;
    verify_server_name(&ParsedCertificate::try_from(certificate)?, &name)
}
