//! A minimal gRPC client for etcd's Put, Range and Txn calls.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use h2::client::{SendRequest, handshake};
use http::{Request, Uri};
use tokio::time::sleep;

use super::{Result, TIMEOUT, load::connect};

/// A connection to an etcd member. Clones share the connection, and each can have a request in flight.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    methods: Arc<Methods>,
}

struct Methods {
    put: Uri,
    range: Uri,
    txn: Uri,
}

impl Connection {
    pub async fn open(port: u16) -> Result<Self> {
        let (requests, connection) = handshake(connect(port).await?).await?;
        // The task exits when the connection closes.
        tokio::spawn(connection);
        let method = |name| format!("http://127.0.0.1:{port}/etcdserverpb.KV/{name}").parse();
        let methods = Methods { put: method("Put")?, range: method("Range")?, txn: method("Txn")? };
        Ok(Self { requests, methods: Arc::new(methods) })
    }

    /// Writes a key, and waits for the acknowledgement.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        self.call(&self.methods.put, &strings(&[key, value])).await.map(drop)
    }

    /// Reads a key, and checks that it has this value.
    pub async fn get(&mut self, key: &str, value: &str) -> Result<()> {
        let reply = self.call(&self.methods.range, &strings(&[key])).await?;
        // Search from the end: only the key count follows the value.
        if reply.windows(value.len()).rev().any(|part| part == value.as_bytes()) {
            Ok(())
        } else {
            Err(format!("etcd did not return the value of {key}").into())
        }
    }

    /// Replaces a key's value if it is `old`. Returns the value that the key had.
    pub async fn swap(&mut self, key: &str, old: &str, new: &str) -> Result<String> {
        // Compare: the target (2) is VALUE (3), of this key (3), against this value (7). EQUAL is the default.
        let compare =
            [vec![2 << 3, 3], field(3, key.as_bytes()), field(7, old.as_bytes())].concat();
        let put = field(2, &strings(&[key, new]));
        let range = field(1, &strings(&[key]));
        let request = [field(1, &compare), field(2, &put), field(3, &range)].concat();

        let reply = self.call(&self.methods.txn, &request).await?;
        let response = reply.get(FRAME_HEADER..).and_then(|message| find(message, 3));
        let response = response.ok_or("etcd returned no result of the transaction")?;
        if find(response, 2).is_some() {
            return Ok(old.into());
        }

        // The response to Range (1), its first key (2), and the value (5).
        let value = [1, 2, 5].into_iter().try_fold(response, find);
        Ok(str::from_utf8(value.ok_or_else(|| format!("etcd has no value for {key}"))?)?.into())
    }

    async fn call(&self, method: &Uri, message: &[u8]) -> Result<Vec<u8>> {
        let request = Request::post(method);
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let mut requests = self.requests.clone().ready().await?;
        let (response, mut body) = requests.send_request(request.body(())?, false)?;
        body.send_data(frame(message)?, true)?;

        let mut stream = response.await?.into_body();
        let mut bytes = Vec::new();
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

/// Waits until a member accepts a write.
pub async fn wait_for_leader(port: u16) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = async { Connection::open(port).await?.put("ready", "1").await }.await {
        if Instant::now() > deadline {
            return Err(format!("etcd accepted no write: {error}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Bytes before a gRPC message: a compression flag and a length.
const FRAME_HEADER: usize = 5;

fn frame(message: &[u8]) -> Result<Bytes> {
    Ok([&[0], &u32::try_from(message.len())?.to_be_bytes()[..], message].concat().into())
}

/// Encodes a length-delimited protobuf field, whose number is below 16.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend(bytes);
    out
}

/// Encodes a message that has these string fields, numbered from 1.
fn strings(texts: &[&str]) -> Vec<u8> {
    (1..).zip(texts).flat_map(|(number, text)| field(number, text.as_bytes())).collect()
}

/// Returns the first length-delimited field with this number. The other fields must be such fields or varints.
fn find(mut message: &[u8], number: u64) -> Option<&[u8]> {
    loop {
        let tag = take_varint(&mut message)?;
        let value = take_varint(&mut message)?;
        if tag & 7 == 2 {
            let bytes = message.split_off(..usize::try_from(value).ok()?)?;
            if tag >> 3 == number {
                return Some(bytes);
            }
        }
    }
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let bytes = input.split_off(..=input.iter().position(|byte| *byte < 0x80)?)?;
    Some(bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
