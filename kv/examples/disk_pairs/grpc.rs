//! As much of gRPC as a write to etcd and a read from it need.

use bytes::Bytes;
use h2::client::{SendRequest, handshake};
use http::{Request, Uri};
use tokio::net::TcpStream;

use crate::common::Result;

/// A connection to a member of etcd. Clones share it, and each can have a request under way.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    put: Uri,
    range: Uri,
}

impl Connection {
    pub async fn new(stream: TcpStream, port: u16) -> Result<Self> {
        let (requests, connection) = handshake(stream).await?;
        // It ends with the connection.
        tokio::spawn(connection);
        let method = |name| format!("http://127.0.0.1:{port}/etcdserverpb.KV/{name}").parse();
        Ok(Self { requests, put: method("Put")?, range: method("Range")? })
    }

    /// Writes, and waits until it is done.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        self.call(&self.put, &[key, value]).await.map(drop)
    }

    /// Reads a key that has this value.
    pub async fn get(&mut self, key: &str, value: &str) -> Result<()> {
        let answer = self.call(&self.range, &[key]).await?;
        // Only the count of keys follows the value.
        match answer.windows(value.len()).rev().any(|part| part == value.as_bytes()) {
            true => Ok(()),
            false => Err(format!("etcd does not find {key}").into()),
        }
    }

    async fn call(&self, method: &Uri, fields: &[&str]) -> Result<Vec<u8>> {
        let request = Request::post(method);
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let mut requests = self.requests.clone().ready().await?;
        let (response, mut body) = requests.send_request(request.body(())?, false)?;
        body.send_data(frame(fields)?, true)?;
        let (mut answer, mut bytes) = (response.await?.into_body(), Vec::new());
        while let Some(data) = answer.data().await.transpose()? {
            answer.flow_control().release_capacity(data.len())?;
            bytes.extend_from_slice(&data);
        }
        let trailers = answer.trailers().await?.unwrap_or_default();
        match trailers.get("grpc-status").map(|status| status.as_bytes()) {
            Some(b"0") => Ok(bytes),
            _ => Err(format!("etcd answers {trailers:?}").into()),
        }
    }
}

/// A frame of gRPC with a message of Protocol Buffers. Its fields are texts, numbered from 1: the key, and the value.
fn frame(fields: &[&str]) -> Result<Bytes> {
    let mut message = Vec::new();
    for (field, text) in (1..).zip(fields) {
        // Lengths below 128 are one byte, and so is the name of a field that is a text.
        let length = u8::try_from(text.len()).ok().filter(|length| *length < 128);
        message.extend([field << 3 | 2, length.ok_or("a text is too long")?]);
        message.extend(text.as_bytes());
    }
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.len())?.to_be_bytes());
    frame.extend(message);
    Ok(frame.into())
}
