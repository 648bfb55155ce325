//! The start of a connection: TCP, TLS, the login, the consistency levels, and the check of the cluster's id.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, lookup_host},
    time::timeout,
};

use super::{error::RequestError, options::Credentials};
use crate::{
    resp::codec::{reply, reply_parser::RespValue},
    tls::Stream,
};

/// Timeout for connecting, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum connect timeout per address, however many addresses a hostname has.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// `TCP_USER_TIMEOUT`: if sent data stays unacknowledged this long, the OS drops the connection and that data.
#[cfg(target_os = "linux")]
const USER_TIMEOUT_MS: u32 = 5_000;

/// The commands and checks with which a connection starts.
#[derive(Clone, Debug, Default)]
pub struct Handshake {
    pub credentials: Credentials,
    /// The encoded CONSISTENCY command, if any. It must succeed.
    pub levels: Option<Vec<u8>>,
    /// The cluster that the node must belong to, if known. An address may have been reused by another cluster.
    pub cluster: Option<String>,
}

impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> Self {
        let is_certificate =
            error.kind() == ErrorKind::PermissionDenied && error.raw_os_error().is_none();
        if is_certificate {
            Self::Denied(error.to_string())
        } else {
            Self::Unsent(error.to_string())
        }
    }
}

impl Handshake {
    /// Connects to a node, and performs the handshake.
    pub async fn connect(self, address: &str) -> Result<Stream, RequestError> {
        let timed_out = || Err(RequestError::Unsent("connect timed out".into()));
        timeout(CONNECT_TIMEOUT, self.run(address)).await.unwrap_or_else(|_| timed_out())
    }

    async fn run(self, address: &str) -> Result<Stream, RequestError> {
        let Self { credentials: Credentials { auth, tls }, levels, cluster } = self;
        let socket = dial(address).await?;
        let _ = socket.set_nodelay(true);
        // Make the OS discard unsent data when the connection closes or the process exits.
        #[cfg(target_os = "linux")]
        let _ = sockopt::set_tcp_user_timeout(&socket, USER_TIMEOUT_MS);
        let _ = sockopt::set_socket_linger(&socket, Some(Duration::ZERO));
        let mut stream = match tls {
            Some(tls) => tls.connect(address, socket).await?,
            None => socket.into(),
        };
        // Pipeline the commands to save round trips.
        let settings: Vec<&[u8]> = auth.as_deref().into_iter().chain(levels.as_deref()).collect();
        let mut bytes = settings.concat();
        if cluster.is_some() {
            reply::command(&mut bytes, &["CLUSTER", "MYID"]);
        }
        stream.write_all(&bytes).await?;
        stream.flush().await?;
        let mut input = BytesMut::new();
        for _ in settings {
            match read_reply(&mut stream, &mut input).await? {
                RespValue::Text(_) => {}
                other => return Err(RequestError::Unsent(format!("unexpected reply {other:?}"))),
            }
        }
        let Some(cluster) = cluster else { return Ok(stream) };
        match read_reply(&mut stream, &mut input).await? {
            RespValue::Bytes(id) if id.starts_with(cluster.as_bytes()) => Ok(stream),
            _ => Err(RequestError::Unsent(
                "the node at this address belongs to another cluster".into(),
            )),
        }
    }
}

/// Connects to the first reachable address of a hostname. Each address gets an equal share of the timeout.
async fn dial(address: &str) -> io::Result<TcpStream> {
    let found: Vec<_> = lookup_host(address).await?.collect();
    let share = CONNECT_TIMEOUT * 4 / 5 / u32::try_from(found.len().max(1)).unwrap_or(u32::MAX);
    let mut last_error = io::Error::other("hostname did not resolve");
    for at in found {
        match timeout(share.max(MIN_CONNECT_TIMEOUT), TcpStream::connect(at)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last_error = error,
            Err(_) => last_error = io::Error::other("connect timed out"),
        }
    }
    Err(last_error)
}

/// Reads the next reply, and fails if it is an error.
async fn read_reply(stream: &mut Stream, input: &mut BytesMut) -> Result<RespValue, RequestError> {
    loop {
        if let Some((answer, length)) = RespValue::read(input).map_err(io::Error::other)? {
            input.advance(length);
            let RespValue::Error(error) = answer else { return Ok(answer) };
            return Err(match error.split(' ').next() {
                Some("NOAUTH" | "NOPERM" | "WRONGPASS") => RequestError::Denied(error),
                _ => RequestError::Unsent(error),
            });
        }
        if stream.read_buf(input).await? == 0 {
            return Err(RequestError::Unsent("the node closed the connection".into()));
        }
    }
}
