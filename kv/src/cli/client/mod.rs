//! `orrery get`, `put`, `del` and `status`, and the output functions that all commands share.

pub(super) mod advice;
pub(super) mod cause;
mod connection;
pub(super) mod escape;
pub(super) mod omissions;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt::Display,
    io::{self, ErrorKind, IsTerminal as _, Read, Write},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde_json::{Map, Number, Value, json};

pub use self::connection::{AccessDenied, Connection, OptionNames};
use self::{
    advice::Attempt,
    escape::{JsonBytes, printable},
};
use super::{args::ClientArgs, signals::on_signal};
use crate::{core::types::MAX_VALUE_BYTES, log, resp::codec::reply_parser::RespValue};

/// How often a non-blocking standard stream is polled.
const STREAM_POLL: Duration = Duration::from_millis(5);

/// The exit code of a `get` or a `del` that fails. A script must not take an outage for a missing key, which gives 1.
pub const KEY_UNKNOWN: u8 = 4;

/// Connects, and sets the consistency level if one was given.
fn open(args: &ClientArgs) -> Result<Connection> {
    let names = OptionNames { timeout: "--timeout", ..OptionNames::NODE };
    let mut connection = Connection::connect_to(&args.connect, args.connect.address(), names)?;
    if let Some(level) = args.level {
        let level = level.to_string();
        let command = ["CONSISTENCY", "READ", &level, "WRITE", &level];
        if let RespValue::Error(error) = connection.request(&command)? {
            bail!(error);
        }
    }
    Ok(connection)
}

/// Sends a write. After a connection error, its outcome is unknown.
fn write(args: &ClientArgs, command: &[&[u8]]) -> Result<RespValue> {
    open(args)?.request(command).map_err(|error| {
        if error.is::<AccessDenied>() {
            error
        } else {
            error.context("the write may or may not take effect")
        }
    })
}

/// `orrery get`.
pub fn get(args: &ClientArgs, key: &[u8], raw: bool) -> Result<bool> {
    match open(args)?.request(&[b"GET", key])? {
        RespValue::Bytes(value) if raw => match write_stdout(&value) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(true),
            written => written.map(|()| true).context("cannot write to standard output"),
        },
        RespValue::Bytes(value) => {
            let key = JsonBytes::new(key);
            let json = JsonBytes::new(&value);
            show(args, &printable(&value), json!({ "key": key, "value": json }))?;
            Ok(true)
        }
        RespValue::Nothing => {
            if args.json {
                print_line(&json!({ "key": JsonBytes::new(key), "value": null }))?;
            } else {
                print_diagnostic(&"absent");
            }
            Ok(false)
        }
        other => Err(failure(other, Attempt::Get)),
    }
}

/// Writes to standard output and flushes: bytes that are still buffered at exit could be lost without an error.
fn write_stdout(value: &[u8]) -> std::io::Result<()> {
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
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(STREAM_POLL)
                }
                result => return result,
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
pub fn put(
    args: &ClientArgs,
    key: &[u8],
    value: Option<&[u8]>,
    ttl: Option<Duration>,
) -> Result<bool> {
    let value = match value {
        Some(value) => Cow::Borrowed(value),
        None => {
            let max_bytes = MAX_VALUE_BYTES;
            let mut read = Vec::new();
            let input =
                Blocking(std::io::stdin()).take(max_bytes as u64 + 1).read_to_end(&mut read);
            input.context("cannot read standard input")?;
            ensure!(
                read.len() <= max_bytes,
                "standard input exceeds the maximum value size of {max_bytes} bytes"
            );
            Cow::Owned(read)
        }
    };
    let ttl = ttl.map(|ttl| match ttl.subsec_millis() {
        0 => (b"EX", ttl.as_secs().to_string()),
        _ => (b"PX", ttl.as_millis().to_string()),
    });
    let mut command = vec![b"SET", key, &value];
    command.extend(ttl.iter().flat_map(|(unit, count)| [&unit[..], count.as_bytes()]));
    match write(args, &command)? {
        RespValue::Text(text) => {
            show(args, &text, json!({ "key": JsonBytes::new(key), "written": true }))?;
            Ok(true)
        }
        other => Err(failure(other, Attempt::Put)),
    }
}

/// `orrery del`.
pub fn delete(args: &ClientArgs, key: &[u8]) -> Result<bool> {
    match write(args, &[b"DEL", key])? {
        RespValue::Number(count) => {
            let text = if count > 0 { "deleted" } else { "absent" };
            show(args, text, json!({ "key": JsonBytes::new(key), "deleted": count > 0 }))?;
            Ok(count > 0)
        }
        other => Err(failure(other, Attempt::Delete)),
    }
}

/// `orrery status`.
pub fn status(args: &ClientArgs, watch: bool) -> Result<bool> {
    if !watch {
        return match open(args)?.request(&["INFO"])? {
            RespValue::Bytes(info) => {
                let info = String::from_utf8_lossy(&info);
                print_line(&status_text(args, &info))?;
                // After the fields, which fill more than a screen.
                let warnings = ["security_warning:", "reload_error:"]
                    .map(|field| info.lines().find_map(|line| line.strip_prefix(field)));
                for warning in warnings.into_iter().flatten().filter(|_| !args.json) {
                    print_diagnostic(&format_args!("warning: {warning}"));
                }
                Ok(true)
            }
            other => Err(failure(other, Attempt::Other)),
        };
    }
    // Exit immediately, even while waiting for an unresponsive node.
    on_signal(|| std::process::exit(0))?;
    // Clears the screen and moves the cursor to the top.
    let clear = if std::io::stdout().is_terminal() { "\x1b[2J\x1b[H" } else { "" };
    loop {
        match open(args).and_then(|mut node| node.request(&["INFO"])) {
            Ok(RespValue::Bytes(info)) => {
                let info = String::from_utf8_lossy(&info);
                let text = if args.json { status_text(args, &info) } else { watch_text(&info) };
                match write_stdout(format!("{clear}{text}\n").as_bytes()) {
                    Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(true),
                    written => written.context("cannot write to standard output")?,
                }
            }
            // Keep polling: the node may come back.
            Ok(other) => print_diagnostic(&error_message(other)),
            Err(error) if error.is::<AccessDenied>() => return Err(error),
            Err(error) => print_diagnostic(&format_args!("{error:#}")),
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// The INFO fields that `--watch` shows: those that change during startup and membership changes.
const WATCHED_FIELDS: [&str; 14] = [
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
    let fields: Vec<(&str, &str)> = info.lines().filter_map(|line| line.split_once(':')).collect();
    let mut lines = Vec::new();
    for name in WATCHED_FIELDS {
        let found = fields.iter().find(|(found, _)| *found == name);
        lines.extend(found.map(|(name, value)| format!("  {name:<28} {value}")));
    }
    // There may be a hundred peers, so group them by liveness and name only those that are not alive.
    let mut peers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in &fields {
        if let Some(id) = name.strip_prefix("peer_") {
            let liveness = value.split(',').find_map(|part| part.strip_prefix("seems="));
            peers.entry(liveness.unwrap_or("unknown")).or_default().push(id);
        }
    }
    let describe = |(liveness, ids): (&&str, &Vec<&str>)| match *liveness {
        "alive" => format!("{} alive", ids.len()),
        liveness => format!("{} {liveness} ({})", ids.len(), ids.join(" ")),
    };
    let peers: Vec<String> = peers.iter().map(describe).collect();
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
    if args.json { print_line(&json) } else { print_line(&text) }
}

/// Prints a line to standard output. A broken pipe is not an error.
pub fn print_line(line: &dyn Display) -> Result<()> {
    match write_stdout(format!("{line}\n").as_bytes()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot write to standard output"),
    }
}

/// A progress line on standard error, shown only on a terminal and updated at most once a second.
#[derive(Default)]
pub struct Progress(Option<Instant>);

impl Progress {
    pub fn show(&mut self, line: &dyn Display) {
        let is_due = self.0.is_none_or(|last_shown| last_shown.elapsed() >= Duration::from_secs(1));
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
pub fn print_diagnostic(line: &dyn Display) {
    log::print_stderr(&log::Escaped(line).to_string());
}

/// Returns the error for a reply that a command did not expect.
fn failure(answer: RespValue, attempt: Attempt) -> anyhow::Error {
    anyhow!(match answer {
        RespValue::Error(error) => advice::adapt(&error, attempt),
        other => error_message(other),
    })
}

/// Returns the error message for an error reply, or for a reply of an unexpected type.
pub fn error_message(answer: RespValue) -> String {
    match answer {
        RespValue::Error(error) => advice::adapt(&error, Attempt::Other),
        RespValue::Text(_)
        | RespValue::Bytes(_)
        | RespValue::Number(_)
        | RespValue::Nothing
        | RespValue::All(_) => "unexpected reply; is this an Orrery node?".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_info_values_become_json_numbers() {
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
