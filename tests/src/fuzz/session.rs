//! Session fuzz target: sends a pipeline, split arbitrarily, to a single socketless node. The replies must match, byte
//! for byte, those of a map that runs the commands in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kv::{
    core::time::Micros,
    node::config::NodeConfig,
    resp::codec::reply::{self, Dialect},
    server::SocketlessNode,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    runtime::Builder,
    task::yield_now,
    time::timeout,
};

/// Generous, because test machines are shared.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Maps a number to a key. Most commands use the first few, so that they conflict.
fn key(number: u16) -> String {
    match number {
        0 => String::new(),
        1 => "{1}a".into(),
        _ => format!("{{{}}}k{number}", number % 3),
    }
}

#[derive(Clone, Debug)]
enum ModelCommand {
    Set(u16, String),
    Get(u16),
    Strlen(u16),
    Del(Vec<u16>),
    Exists(Vec<u16>),
    Mget(Vec<u16>),
    Mset(Vec<u16>, String),
    Ping,
    Echo(String),
    /// An unknown command.
    Unknown,
}

/// The fuzzer's input, consumed byte by byte. Yields zeros once exhausted.
struct FuzzInput<'a>(&'a [u8]);

impl FuzzInput<'_> {
    fn next(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        *first
    }

    fn key(&mut self) -> u16 {
        match self.next() {
            byte @ 0..=230 => u16::from(byte % 6),
            high => u16::from(high - 230) * 80 + u16::from(self.next()) % 80,
        }
    }

    fn keys(&mut self) -> Vec<u16> {
        match self.next() {
            byte @ 0..=240 => (0..=byte % 6).map(|_| self.key()).collect(),
            // Enough keys to exceed the limit on requests in flight.
            many => {
                let from = self.key();
                (from..from + u16::from(many - 240) * 60).collect()
            }
        }
    }

    fn value(&mut self) -> String {
        match self.next() {
            0..=50 => String::new(),
            51..=80 => "a\r\nb".into(),
            long @ 81..=110 => "é".repeat(170 + usize::from(long - 81)),
            number => format!("v{number}"),
        }
    }

    fn command(&mut self) -> ModelCommand {
        match self.next() % 18 {
            0..=3 => ModelCommand::Set(self.key(), self.value()),
            4..=7 => ModelCommand::Get(self.key()),
            8 => ModelCommand::Strlen(self.key()),
            9 | 10 => ModelCommand::Del(self.keys()),
            11 => ModelCommand::Exists(self.keys()),
            12 | 13 => ModelCommand::Mget(self.keys()),
            14 => ModelCommand::Mset(self.keys(), self.value()),
            15 => ModelCommand::Ping,
            16 => ModelCommand::Echo(self.value()),
            _ => ModelCommand::Unknown,
        }
    }
}

impl ModelCommand {
    /// Returns the command's arguments as a client sends them.
    fn args(&self) -> Vec<String> {
        let with = |name: &str, keys: &[u16]| {
            [name.to_string()].into_iter().chain(keys.iter().map(|n| key(*n))).collect()
        };
        match self {
            Self::Set(number, value) => vec!["SET".into(), key(*number), value.clone()],
            Self::Get(number) => with("get", &[*number]),
            Self::Strlen(number) => with("STRLEN", &[*number]),
            Self::Del(keys) => with("DEL", keys),
            Self::Exists(keys) => with("EXISTS", keys),
            Self::Mget(keys) => with("MGET", keys),
            Self::Mset(keys, value) => {
                let pairs = keys.iter().flat_map(|number| [key(*number), value.clone()]);
                ["MSET".to_string()].into_iter().chain(pairs).collect()
            }
            Self::Ping => vec!["PING".into()],
            Self::Echo(text) => vec!["ECHO".into(), text.clone()],
            Self::Unknown => vec!["NOPE".into(), "a".into()],
        }
    }

    /// Applies the command to the model, and appends the expected reply to `out`.
    fn run(&self, map: &mut BTreeMap<u16, String>, out: &mut Vec<u8>) {
        let value =
            |map: &BTreeMap<u16, String>, number: &u16, out: &mut Vec<u8>| match map.get(number) {
                Some(value) => reply::bulk(out, value.as_bytes()),
                None => reply::null(out, Dialect::Resp2),
            };
        match self {
            Self::Set(number, value) => {
                map.insert(*number, value.clone());
                reply::simple(out, "OK");
            }
            Self::Mset(keys, value) => {
                map.extend(keys.iter().map(|number| (*number, value.clone())));
                reply::simple(out, "OK");
            }
            Self::Get(number) => value(map, number, out),
            Self::Mget(keys) => {
                reply::array(out, keys.len());
                keys.iter().for_each(|number| value(map, number, out));
            }
            Self::Strlen(number) => {
                reply::integer(out, map.get(number).map_or(0, String::len));
            }
            Self::Del(keys) => {
                let keys: BTreeSet<&u16> = keys.iter().collect();
                let count = keys.into_iter().filter(|number| map.remove(number).is_some()).count();
                reply::integer(out, count);
            }
            Self::Exists(keys) => {
                let count = keys.iter().filter(|number| map.contains_key(number)).count();
                reply::integer(out, count);
            }
            Self::Ping => reply::simple(out, "PONG"),
            Self::Echo(text) => reply::bulk(out, text.as_bytes()),
            Self::Unknown => {
                reply::error(out, "ERR unknown command 'NOPE', with args beginning with: 'a' ")
            }
        }
    }
}

/// Fuzzes a client session. The input encodes two chunk sizes, then a pipeline of commands.
pub fn session(data: &[u8]) {
    let mut bytes = FuzzInput(data);
    let pieces = [1 + usize::from(bytes.next()), 1 + usize::from(bytes.next()) * 80];
    let (mut sent, mut expected, mut map) = (Vec::new(), Vec::new(), BTreeMap::new());
    while !bytes.0.is_empty() {
        let command = bytes.command();
        reply::command(&mut sent, &command.args());
        command.run(&mut map, &mut expected);
    }
    let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
    let found = runtime.block_on(exchange(&sent, &pieces));
    let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert_eq!(to_text(&found), to_text(&expected));
}

/// Sends the bytes in chunks of these lengths, and returns all replies.
async fn exchange(sent: &[u8], pieces: &[usize]) -> Vec<u8> {
    // Disable pause detection: a node closes its connections after a pause, and a busy machine can pause any process.
    let never = Micros::from_millis(3_600_000);
    let config = NodeConfig { request_timeout: never, pause_after: never, ..NodeConfig::default() };
    let node = SocketlessNode::start(config).expect("the node starts");
    let (mut reader, mut writer) = tokio::io::split(node.connect());
    let mut found = Vec::new();
    let write = async {
        let (mut rest, mut lengths) = (sent, pieces.iter().cycle());
        while !rest.is_empty() {
            let length = lengths.next().map_or(rest.len(), |length| rest.len().min(*length));
            writer.write_all(&rest[..length]).await?;
            rest = &rest[length..];
            yield_now().await;
        }
        writer.shutdown().await
    };
    let both = async { tokio::try_join!(write, reader.read_to_end(&mut found)).expect("no error") };
    timeout(TEST_TIMEOUT, both).await.expect("all replies arrive");
    found
}
