//! Name resolution and outgoing connections.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use tokio::time::timeout;
use tracing::warn;

use super::{framing::HANDSHAKE_TIMEOUT, peer_auth::PeerAuth};
use crate::server::platform::{Stream, TcpStream, Tls, lookup_host, set_peer_keepalive};

/// Time limit of a lookup. By default glibc tries three name servers twice, for 5 s each: a shorter limit would discard
/// every answer for as long as the first name server is down.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// A lookup that takes longer is logged.
const SLOW_LOOKUP: Duration = Duration::from_secs(2);
/// Minimum time for each address of a name to accept a connection.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Resolves `host:port`.
///
/// # Errors
///
/// The lookup fails, or takes longer than [`RESOLVE_TIMEOUT`].
pub async fn resolve(address: &str) -> Result<Vec<SocketAddr>> {
    await_lookup(address, lookup_host(address.to_string())).await
}

/// Waits for the lookup of `address` within the time limit, and warns if it was slow.
async fn await_lookup(
    address: &str,
    lookup: impl Future<Output = io::Result<impl Iterator<Item = SocketAddr>>>,
) -> Result<Vec<SocketAddr>> {
    let started = Instant::now();
    let finished = timeout(RESOLVE_TIMEOUT, lookup).await.ok();
    let answer = finished.context("hostname lookup timed out")?;
    let found = answer?;

    let elapsed = started.elapsed();
    if elapsed >= SLOW_LOOKUP {
        warn!(
            cause = "slow lookup",
            address,
            ?elapsed,
            "slow hostname lookup; check the name servers"
        );
    }
    Ok(found.collect())
}

/// Connects to `host:port`. A name may resolve to several addresses, some of them unresponsive, so each gets a share of
/// the timeout.
///
/// # Errors
///
/// The name does not resolve, or none of its addresses accepts in time.
pub async fn connect(address: &str) -> Result<TcpStream> {
    let found = resolve(address).await?;
    // Count at least one attempt, so that a name without addresses causes no division by zero.
    let attempts = u32::try_from(found.len().max(1)).unwrap_or(u32::MAX);
    let attempt_timeout = (HANDSHAKE_TIMEOUT / attempts).max(MIN_CONNECT_TIMEOUT);

    let mut last_error = anyhow!("hostname did not resolve");
    for resolved in found {
        let attempt = TcpStream::connect(resolved.to_string());
        let Ok(connected) = timeout(attempt_timeout, attempt).await else {
            fires!(HANDSHAKE_TIMEOUT);
            last_error = anyhow!("connection timed out");
            continue;
        };

        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

/// Connects to the peer that advertises `name`, and authenticates it. `address` is `name`, or an address that it resolves
/// to.
///
/// # Errors
///
/// The peer is unreachable, or the two sides disagree about TLS or their secret.
pub async fn connect_peer(auth: &PeerAuth, name: &str, address: &str) -> Result<Stream> {
    let mut stream = open_stream(&auth.tls, name, address).await?;
    let proof = timeout(HANDSHAKE_TIMEOUT, auth.prove(&mut stream)).await;
    let is_usable = proof.context("the proof of the peer secret timed out")??;
    if is_usable { Ok(stream) } else { open_stream(&auth.tls, name, address).await }
}

/// Connects to a peer, with TLS if this node uses it.
#[allow(clippy::useless_conversion, reason = "a simulated stream is its socket")]
async fn open_stream(tls: &Tls, name: &str, address: &str) -> Result<Stream> {
    let socket = connect(address).await?;
    set_peer_options(&socket);
    let handshake = timeout(HANDSHAKE_TIMEOUT, tls.connect_peer(name, socket));
    if let Some(stream) = handshake.await.context("TLS handshake timed out")?? {
        return Ok(stream);
    }

    // The peer does not speak TLS, and this node does not require it.
    let plaintext = connect(address).await?;
    set_peer_options(&plaintext);
    Ok(Stream::from(plaintext))
}

/// Sends frames without delay, and detects links that the network broke. A link works without these options too.
pub fn set_peer_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = set_peer_keepalive(stream);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lookup_outlasts_the_timeout_of_a_dead_name_server() {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let lookup = async {
            tokio::time::sleep(Duration::from_millis(5_100)).await;
            Ok([address].into_iter())
        };
        assert_eq!(await_lookup("h1:1", lookup).await.unwrap(), [address]);
    }
}
