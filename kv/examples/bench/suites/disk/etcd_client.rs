//! A minimal gRPC client for etcd's Put and Range calls.

use bytes::Bytes;
use h2::client::{SendRequest, handshake};
use http::{Request, Uri};
use tokio::net::TcpStream;

use crate::support::Result;

/// A connection to an etcd member. Clones share the connection, and each can have a request in flight.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    put: Uri,
    range: Uri,
}

impl Connection {
    pub async fn new(stream: TcpStream, port: u16) -> Result<Self> {
        let (requests, connection) = handshake(stream).await?;
        // The task exits when the connection closes.
        tokio::spawn(connection);
        let method = |name| format!("http://127.0.0.1:{port}/etcdserverpb.KV/{name}").parse();
        Ok(Self { requests, put: method("Put")?, range: method("Range")? })
    }

    /// Writes a key, and waits for the acknowledgement.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        self.call(&self.put, &[key, value]).await.map(drop)
    }

    /// Reads a key, and checks that it has this value.
    pub async fn get(&mut self, key: &str, value: &str) -> Result<()> {
        let reply = self.call(&self.range, &[key]).await?;
        // Search from the end: only the key count follows the value.
        match reply.windows(value.len()).rev().any(|part| part == value.as_bytes()) {
            true => Ok(()),
            false => Err(format!("etcd did not return the value of {key}").into()),
        }
    }

    async fn call(&self, method: &Uri, fields: &[&str]) -> Result<Vec<u8>> {
        let request = Request::post(method);
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let mut requests = self.requests.clone().ready().await?;
        let (response, mut body) = requests.send_request(request.body(())?, false)?;
        body.send_data(frame(fields)?, true)?;
        let (mut stream, mut bytes) = (response.await?.into_body(), Vec::new());
        while let Some(data) = stream.data().await.transpose()? {
            stream.flow_control().release_capacity(data.len())?;
            bytes.extend_from_slice(&data);
        }
        let trailers = stream.trailers().await?.unwrap_or_default();
        match trailers.get("grpc-status").map(|status| status.as_bytes()) {
            Some(b"0") => Ok(bytes),
            _ => Err(format!("etcd returned {trailers:?}").into()),
        }
    }
}

/// Encodes a gRPC frame whose protobuf message has these string fields, numbered from 1.
fn frame(fields: &[&str]) -> Result<Bytes> {
    let mut message = Vec::new();
    for (field, text) in (1..).zip(fields) {
        // A length below 128 takes one byte, as does the field's tag.
        let length = u8::try_from(text.len()).ok().filter(|length| *length < 128);
        message.extend([field << 3 | 2, length.ok_or("a field is longer than 127 bytes")?]);
        message.extend(text.as_bytes());
    }
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.len())?.to_be_bytes());
    frame.extend(message);
    Ok(frame.into())
}
