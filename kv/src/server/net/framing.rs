//! Reading and writing frames of the peer protocol, during and after the handshake.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use anyhow::{Result, anyhow};
use bytes::{Buf as _, BytesMut};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::wire;

/// Time limit for connecting to a peer, and for its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The free space that a buffer has before each read.
const MIN_READ_BYTES: usize = 16 * 1024;

/// Sends a frame that holds one value.
pub async fn write_frame(
    io: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    let mut out = Vec::new();
    wire::encode(value, &mut out);
    send(io, &out).await
}

/// Writes bytes, and flushes them, because TLS may buffer some.
pub async fn send(io: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    io.write_all(bytes).await?;
    io.flush().await
}

/// Returns whether the other side and this node disagree about TLS, a certificate or the peer secret. Retrying does not help.
pub fn is_auth_rejection(error: &anyhow::Error) -> bool {
    let Some(error) = error.downcast_ref::<io::Error>() else { return false };
    // Such a disagreement is reported as `PermissionDenied`. The OS uses that kind too, but with an error
    // code.
    let is_from_os = error.raw_os_error().is_some();
    error.kind() == ErrorKind::PermissionDenied && !is_from_os
}

/// Explains input that is not a valid frame, if it is a TLS alert or the start of a TLS handshake.
fn explain(error: impl Into<anyhow::Error>, bytes: &[u8]) -> anyhow::Error {
    // A TLS record starts with its type, two bytes of version and two of length.
    let message = match bytes {
        // An alert (type 0x15) of version 3.x and length 2, whose level is fatal (2), with any description.
        [0x15, 3, _, 0, 2, 2, _] => {
            "the peer requires TLS; start this node with --tls-cert, --tls-key and --tls-ca"
        }
        // A handshake (type 0x16) of version 3.1 to 3.4 and any length, whose message is a ClientHello (1).
        [0x16, 3, 1..=4, _, _, 1, ..] => {
            "the peer uses TLS, but this node does not (see --tls-cert and --peer-tls)"
        }
        _ => return error.into(),
    };
    io::Error::new(ErrorKind::PermissionDenied, message).into()
}

/// Reads the next frame, of at most `limit` bytes. Returns `None` if the peer closed the connection between frames.
/// The frame comes without its header, and any input after it stays in `buffer` for the next call.
pub async fn read_frame(
    io: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    limit: usize,
) -> Result<Option<BytesMut>> {
    loop {
        let frame = wire::frame_within(buffer, limit).map_err(|error| explain(error, buffer))?;
        if let Some((content, frame_bytes)) = frame {
            let header_bytes = frame_bytes - content.len();
            let mut frame = buffer.split_to(frame_bytes);
            frame.advance(header_bytes);
            return Ok(Some(frame));
        }

        buffer.reserve(MIN_READ_BYTES);
        let bytes_read = io.read_buf(buffer).await?;
        if bytes_read == 0 {
            if buffer.is_empty() {
                return Ok(None);
            }
            return Err(explain(anyhow!("connection closed in the middle of a frame"), buffer));
        }
    }
}
