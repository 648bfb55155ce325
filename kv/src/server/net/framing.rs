//! Reading and writing frames of the peer protocol, during and after the handshake.

use std::time::Duration;

use anyhow::{Result, bail};
use bytes::{Buf as _, BytesMut};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::wire;

/// Time limit for connecting to a peer, and for its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a frame from the side that accepted the connection.
pub async fn write_frame(
    io: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> std::io::Result<()> {
    let mut out = Vec::new();
    wire::encode(value, &mut out);
    io.write_all(&out).await
}

/// Reads the next frame, of at most `limit` bytes. Returns `None` if the peer closed the connection between frames.
pub async fn read_frame(
    io: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    limit: usize,
) -> Result<Option<BytesMut>> {
    loop {
        if let Some((content, used)) = wire::frame_within(buffer, limit)? {
            let header = used - content.len();
            let mut frame = buffer.split_to(used);
            frame.advance(header);
            return Ok(Some(frame));
        }
        buffer.reserve(16 * 1024);
        if io.read_buf(buffer).await? == 0 {
            match buffer.is_empty() {
                true => return Ok(None),
                false => bail!("connection closed in the middle of a frame"),
            }
        }
    }
}
