//! A null server that only parses commands and replies: the upper bound on the speed of a real server.

use kv::resp::codec::{
    frame::{Parsed, Parser},
    reply,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::Result;

/// Serves until killed. GET returns the last value written, whatever its key.
pub fn serve(port: u16, workers: usize) -> Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;

    runtime.block_on(async move {
        let listener = TcpListener::bind(("127.0.0.1", port)).await?;
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            tokio::spawn(serve_connection(stream));
        }
    })
}

/// The last value written on any connection.
static VALUE: std::sync::RwLock<Vec<u8>> = std::sync::RwLock::new(Vec::new());

/// Bytes reserved for each read.
const READ_SIZE: usize = 64 * 1_024;

async fn serve_connection(mut stream: TcpStream) -> Result<()> {
    let mut parser = Parser::default();
    let mut read = Vec::new();
    let mut replies = Vec::new();
    let mut value = Vec::new();

    loop {
        read.reserve(READ_SIZE);
        if stream.read_buf(&mut read).await? == 0 {
            return Ok(());
        }

        let mut at = 0;
        while let Parsed::Command(length) = parser.parse(&read[at..])? {
            let args = parser.args(&read[at..]);
            match args.get(0) {
                b"SET" => {
                    if args.get(2) != value {
                        value = args.get(2).to_vec();
                        VALUE.write().map_err(|_| "a thread panicked")?.clone_from(&value);
                    }
                    reply::simple(&mut replies, "OK");
                }
                _ if value.is_empty() => {
                    value.clone_from(&*VALUE.read().map_err(|_| "a thread panicked")?);
                    reply::bulk(&mut replies, &value);
                }
                _ => reply::bulk(&mut replies, &value),
            }
            at += length;
        }

        read.drain(..at);
        stream.write_all(&replies).await?;
        replies.clear();
    }
}
