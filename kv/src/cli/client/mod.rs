//! `orrery get`, `put`, `del` and `status`, and the blocking RESP client that all commands share.

pub(super) mod escape;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt::Display,
    io::{self, ErrorKind, IsTerminal as _, Read, Write},
    net::{TcpStream, ToSocketAddrs as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::{Buf as _, BytesMut};
use rustix::net::sockopt;
use serde_json::{Map, Number, Value, json};

use self::escape::{Written, shown};
use super::{args::ClientArgs, signals::on_signal};
use crate::{
    core::types::MAX_VALUE_BYTES,
    log,
    resp::codec::{reply, reply_parser::Answer},
};

/// Timeout for connecting, sending and receiving. Longer than the node's own request timeout.
const PATIENCE: Duration = Duration::from_secs(5);
/// Context for connection errors during a write, whose outcome is unknown.
const MAY_BE_WRITTEN: &str = "the write may or may not take effect";
/// Bytes per socket read.
const READ: usize = 64 * 1024;
/// How often a non-blocking standard stream is polled.
const STREAM_POLL: Duration = Duration::from_millis(5);

pub struct Connection {
    stream: TcpStream,
    /// Received bytes that are not parsed yet.
    input: BytesMut,
    /// Whether the server has replied before, which shows that this is a node's client port.
    is_known: bool,
}

impl Connection {
    /// Connects and sets the consistency level, if one was given.
    fn open(args: &ClientArgs) -> Result<Self> {
        let mut connection = Self::to(&args.connect)?;
        if let Some(level) = args.level {
            let level = level.to_string();
            let words = ["CONSISTENCY", "READ", &level, "WRITE", &level];
            if let Answer::Error(why) = connection.ask(&words)? {
                bail!(why);
            }
        }
        Ok(connection)
    }

    /// Connects to a node's client address.
    pub fn to(address: &str) -> Result<Self> {
        let found =
            address.to_socket_addrs().with_context(|| format!("cannot resolve {address}"))?;
        // A hostname such as localhost may resolve to several addresses.
        let mut tried = Err(anyhow!("cannot resolve {address}"));
        for at in found {
            tried = TcpStream::connect_timeout(&at, PATIENCE).map_err(anyhow::Error::from);
            if tried.is_ok() {
                break;
            }
        }
        let stream = tried.with_context(|| {
            format!("cannot connect to {address}; is the node running? (see --connect)")
        })?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(Self { stream, input: BytesMut::new(), is_known: false })
    }

    /// Sends a command and returns its reply.
    pub fn ask(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Answer> {
        let mut answers = self.ask_all(&[words])?;
        Ok(answers.pop().expect("one reply per command"))
    }

    /// Pipelines commands and returns their replies, in order.
    pub fn ask_all<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> Result<Vec<Answer>> {
        let mut out = Vec::new();
        commands.iter().for_each(|words| reply::command(&mut out, words.as_ref()));
        self.stream.write_all(&out).context("failed to send the command")?;
        commands.iter().map(|_| self.next_answer()).collect()
    }

    fn next_answer(&mut self) -> Result<Answer> {
        let is_known = std::mem::replace(&mut self.is_known, true);
        self.answer().map_err(|why| {
            // Zero linger discards unsent data on close: a write must not reach the node after this process has exited.
            let _ = sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO));
            let kind = why.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
            match kind {
                Some(ErrorKind::WouldBlock | ErrorKind::TimedOut) => anyhow!(
                    "the node did not reply within {} s; it may be starting, paused or overloaded",
                    PATIENCE.as_secs()
                ),
                Some(ErrorKind::ConnectionReset) => why.context(
                    "the node closed the connection: it was paused or has exited; try again",
                ),
                _ if is_known => why.context("no reply from the node"),
                _ => why.context(
                    "no valid reply; --connect needs a node's client address, not its peer address",
                ),
            }
        })
    }

    fn answer(&mut self) -> Result<Answer> {
        loop {
            if let Some((answer, size)) = Answer::read(&self.input)? {
                self.input.advance(size);
                return Ok(answer);
            }
            let there = self.input.len();
            self.input.resize(there + READ, 0);
            let read = self.stream.read(&mut self.input[there..]);
            self.input.truncate(there + *read.as_ref().unwrap_or(&0));
            match read {
                // A socket with a timeout reports this after SIGSTOP and SIGCONT, even without a signal handler.
                Err(why) if why.kind() == ErrorKind::Interrupted => {}
                read => ensure!(read? > 0, "connection closed"),
            }
        }
    }
}

/// `orrery get`.
pub fn get(args: &ClientArgs, key: &[u8], raw: bool) -> Result<bool> {
    match Connection::open(args)?.ask(&[b"GET", key])? {
        Answer::Bytes(value) if raw => match write_out(&value) {
            Err(why) if why.kind() == ErrorKind::BrokenPipe => Ok(true),
            written => written.map(|()| true).context("cannot write to standard output"),
        },
        Answer::Bytes(value) => {
            let (key, json) = (Written::of(key), Written::of(&value));
            show(args, &shown(&value), json!({ "key": key, "value": json }))?;
            Ok(true)
        }
        Answer::Nothing => {
            if args.json {
                say(&json!({ "key": Written::of(key), "value": null }))?;
            } else {
                tell(&"absent");
            }
            Ok(false)
        }
        other => failed(args, other),
    }
}

/// Writes to standard output and flushes: bytes that are still buffered at exit could be lost without an error.
fn write_out(value: &[u8]) -> std::io::Result<()> {
    let mut output = Blocking(std::io::stdout().lock());
    output.write_all(value)?;
    output.flush()
}

/// A standard stream that blocks, even if another process that shares it has made it non-blocking.
struct Blocking<S>(S);

impl<S> Blocking<S> {
    fn retry<T>(&mut self, mut call: impl FnMut(&mut S) -> io::Result<T>) -> io::Result<T> {
        loop {
            match call(&mut self.0) {
                Err(why) if why.kind() == ErrorKind::WouldBlock => std::thread::sleep(STREAM_POLL),
                done => return done,
            }
        }
    }
}

impl<S: Read> Read for Blocking<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.retry(|stream| stream.read(into))
    }
}

impl<S: Write> Write for Blocking<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(Write::flush)
    }
}

/// `orrery put`.
pub fn put(args: &ClientArgs, key: &[u8], value: Option<&[u8]>, ttl: Option<u64>) -> Result<bool> {
    let value = match value {
        Some(value) => Cow::Borrowed(value),
        None => {
            let (most, mut read) = (MAX_VALUE_BYTES, Vec::new());
            let input = Blocking(std::io::stdin()).take(most as u64 + 1).read_to_end(&mut read);
            input.context("cannot read standard input")?;
            ensure!(
                read.len() <= most,
                "standard input exceeds the maximum value size of {most} bytes"
            );
            Cow::Owned(read)
        }
    };
    let ttl = ttl.map(|seconds| seconds.to_string());
    let mut words = vec![b"SET", key, &value];
    words.extend(ttl.iter().flat_map(|seconds| [&b"EX"[..], seconds.as_bytes()]));
    match Connection::open(args)?.ask(&words).context(MAY_BE_WRITTEN)? {
        Answer::Text(text) => {
            show(args, &text, json!({ "key": Written::of(key), "written": true }))?;
            Ok(true)
        }
        other => failed(args, other),
    }
}

/// `orrery del`.
pub fn delete(args: &ClientArgs, key: &[u8]) -> Result<bool> {
    match Connection::open(args)?.ask(&[b"DEL", key]).context(MAY_BE_WRITTEN)? {
        Answer::Number(count) => {
            let text = if count > 0 { "deleted" } else { "absent" };
            show(args, text, json!({ "key": Written::of(key), "deleted": count > 0 }))?;
            Ok(count > 0)
        }
        other => failed(args, other),
    }
}

/// `orrery status`.
pub fn status(args: &ClientArgs, watch: bool) -> Result<bool> {
    if !watch {
        return match Connection::open(args)?.ask(&["INFO"])? {
            Answer::Bytes(info) => {
                say(&status_text(args, &String::from_utf8_lossy(&info))).map(|()| true)
            }
            other => failed(args, other),
        };
    }
    // Exit immediately, even while waiting for an unresponsive node.
    on_signal(|| std::process::exit(0))?;
    // Clears the screen and moves the cursor to the top.
    let clear = if std::io::stdout().is_terminal() { "\x1b[2J\x1b[H" } else { "" };
    loop {
        match Connection::open(args).and_then(|mut node| node.ask(&["INFO"])) {
            Ok(Answer::Bytes(info)) => {
                let info = String::from_utf8_lossy(&info);
                let text = if args.json { status_text(args, &info) } else { watch_text(&info) };
                match write_out(format!("{clear}{text}\n").as_bytes()) {
                    Err(why) if why.kind() == ErrorKind::BrokenPipe => return Ok(true),
                    written => written.context("cannot write to standard output")?,
                }
            }
            // Keep polling: the node may come back.
            Ok(other) => tell(&reason(other)),
            Err(why) => tell(&format_args!("{why:#}")),
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// The INFO fields that `--watch` shows: those that change during startup and membership changes.
const WATCHED: [&str; 14] = [
    "node",
    "state",
    "ring",
    "epoch",
    "members",
    "slots_to_pull",
    "slots_to_hand_over",
    "peers_to_compare",
    "records_behind",
    "hints_waiting",
    "joins_waiting",
    "connected_clients",
    "requests_in_flight",
    "live_records",
];

/// Formats the summary that `--watch` prints.
fn watch_text(info: &str) -> String {
    let all: Vec<(&str, &str)> = info.lines().filter_map(|line| line.split_once(':')).collect();
    let mut lines = Vec::new();
    for name in WATCHED {
        let found = all.iter().find(|(found, _)| *found == name);
        lines.extend(found.map(|(name, value)| format!("  {name:<28} {value}")));
    }
    // There may be a hundred peers, so group them by liveness and name only those that are not alive.
    let mut peers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in &all {
        if let Some(id) = name.strip_prefix("peer_") {
            let seems = value.split(',').find_map(|part| part.strip_prefix("seems="));
            peers.entry(seems.unwrap_or("unknown")).or_default().push(id);
        }
    }
    let told = |(seems, ids): (&&str, &Vec<&str>)| match *seems {
        "alive" => format!("{} alive", ids.len()),
        seems => format!("{} {seems} ({})", ids.len(), ids.join(" ")),
    };
    let peers: Vec<String> = peers.iter().map(told).collect();
    lines.push(format!("  {:<28} {}", "peers", peers.join(", ")));
    lines.push(String::new());
    lines.join("\n")
}

fn status_text(args: &ClientArgs, info: &str) -> String {
    if args.json {
        let pairs = info.lines().filter_map(|line| line.split_once(':'));
        let status: Map<String, Value> =
            pairs.map(|(name, value)| (name.to_string(), json_value(name, value))).collect();
        return format!("{:#}", Value::Object(status));
    }
    let line = |line: &str| match line.split_once(':') {
        Some((name, value)) => format!("  {name:<28} {value}"),
        None => line.trim_start_matches("# ").to_string(),
    };
    info.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Converts an INFO value to JSON, as a number if it parses as one. A cluster id stays a string even if it is all
/// digits.
fn json_value(name: &str, value: &str) -> Value {
    let number = value.parse::<Number>().ok().filter(|_| name != "cluster");
    number.map_or_else(|| Value::from(value), Value::Number)
}

fn show(args: &ClientArgs, text: &str, json: Value) -> Result<()> {
    match args.json {
        true => say(&json),
        false => say(&text),
    }
}

/// Prints a line to standard output. A broken pipe is not an error.
pub fn say(line: &dyn Display) -> Result<()> {
    match write_out(format!("{line}\n").as_bytes()) {
        Err(why) if why.kind() == ErrorKind::BrokenPipe => Ok(()),
        done => done.context("cannot write to standard output"),
    }
}

/// A progress line on standard error, shown only on a terminal and updated at most once a second.
#[derive(Default)]
pub struct Progress(Option<Instant>);

impl Progress {
    pub fn show(&mut self, line: &dyn Display) {
        let is_due = self.0.is_none_or(|shown| shown.elapsed() >= Duration::from_secs(1));
        if is_due && std::io::stderr().is_terminal() {
            self.0 = Some(Instant::now());
            // Unlike the log, this may block: a user can suspend the terminal's output.
            let _ = write!(std::io::stderr(), "\r\x1b[K{line}");
        }
    }

    /// Clears the progress line.
    pub fn end(&mut self) {
        if self.0.take().is_some() {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

/// Prints a diagnostic line to standard error, best effort: the exit code also reports a failure.
pub fn tell(line: &dyn Display) {
    log::tell(&log::Escaped(line).to_string());
}

fn failed(args: &ClientArgs, answer: Answer) -> Result<bool> {
    let why = reason(answer);
    match args.json {
        true => say(&json!({ "error": why }))?,
        false => tell(&format_args!("error: {why}")),
    }
    Ok(false)
}

/// Returns the error message for an error reply, or for a reply of an unexpected type.
pub fn reason(answer: Answer) -> String {
    match answer {
        Answer::Error(why) => why,
        Answer::Text(_)
        | Answer::Bytes(_)
        | Answer::Number(_)
        | Answer::Nothing
        | Answer::All(_) => "unexpected reply; is this an Orrery node?".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_as_a_number_is_one_in_json() {
        let json = |name, value| json_value(name, value).to_string();
        assert_eq!(json("records", "12"), "12");
        assert_eq!(json("clock_offset_us", "-2"), "-2");
        assert_eq!(json("used_cpu_sys", "0.020000"), "0.02");
        assert_eq!(json("redis_version", "7.0.0"), "\"7.0.0\"");
        assert_eq!(json("clock_offset_us", "unknown"), "\"unknown\"");
        assert_eq!(json("peers_to_compare", ""), "\"\"");
        assert_eq!(json("cluster", "1234567890123456"), "\"1234567890123456\"");
    }
}
