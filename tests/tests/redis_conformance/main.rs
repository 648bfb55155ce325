//! Redis conformance: compares a node's replies with those of Redis. `cases.txt` records both. A case that starts with
//! `raw:` is sent as raw bytes; for one that starts with `whole:`, the full set of returned keys is compared.
//!
//! If redis-server is installed, its recorded replies are checked too. To regenerate the table, run `RENEW_ANSWERS=1
//! cargo test -p tests --test redis_conformance`.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    io::{self, BufRead, BufReader, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use kv::resp::codec::{inline, reply_parser::RespValue};
use tests::{
    cluster::{Cluster, consecutive_ports, local, stream},
    process::eventually,
};

/// The Redis release whose replies are in the table.
const VERSION: &str = "v=7.0.15";

/// The minimum percentage of replies that must equal those of Redis.
const MIN_EQUAL_PERCENT: usize = 95;

/// A line of the table.
struct Case {
    /// The command.
    sent: String,
    /// The reply of Redis.
    answer: String,
    /// The node's reply and the reason for it, if it differs.
    difference: Option<(String, String)>,
}

impl Case {
    fn read(line: &str) -> Self {
        let mut parts = line.split('\t').map(str::to_string);
        let (sent, answer) = (parts.next().expect("a case"), parts.next().unwrap_or_default());
        let difference = parts.next().map(|ours| (ours, parts.next().unwrap_or_default()));
        Self { sent, answer, difference }
    }

    fn line(&self) -> String {
        let mut line = format!("{}\t{}", self.sent, self.answer);
        if let Some((ours, reason)) = &self.difference {
            write!(line, "\t{ours}\t{reason}").expect("text");
        }
        line
    }

    /// Returns the reply expected from a node.
    fn ours(&self) -> &str {
        self.difference.as_ref().map_or(&self.answer, |(ours, _)| ours)
    }
}

/// An empty redis-server without persistence.
struct Redis {
    process: Child,
    address: SocketAddr,
}

impl Redis {
    /// Returns `None` if that release is not installed.
    fn start() -> Option<Self> {
        let version = Command::new("redis-server").arg("--version").output().ok()?;
        let is_known = String::from_utf8_lossy(&version.stdout).contains(VERSION);
        let port = is_known.then(|| consecutive_ports(1))?;
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        let process = command.stdout(Stdio::null()).spawn().ok()?;
        eventually("redis-server", || TcpStream::connect(local(port)).ok());
        Some(Self { process, address: local(port) })
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Appends one raw reply to `bytes`. The reply is truncated if the connection closes.
fn read_reply(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> io::Result<()> {
    let start = bytes.len();
    from.read_until(b'\n', bytes)?;
    let line = String::from_utf8_lossy(&bytes[start..]).into_owned();
    let count = || line.get(1..).and_then(|rest| rest.trim_end().parse::<usize>().ok());
    match (line.bytes().next(), count()) {
        (Some(b'$' | b'='), Some(size)) => {
            let end = bytes.len() + size + 2;
            while bytes.len() < end && from.read_until(b'\n', bytes)? > 0 {}
            Ok(())
        }
        (Some(b'*' | b'~'), Some(size)) => (0..size).try_for_each(|_| read_reply(from, bytes)),
        (Some(b'%'), Some(size)) => (0..2 * size).try_for_each(|_| read_reply(from, bytes)),
        _ => Ok(()),
    }
}

/// Sends a command, and returns the raw reply.
fn send_command(mut connection: &TcpStream, command: &str) -> Vec<u8> {
    let (mut text, mut words) = (Vec::new(), Vec::new());
    let sent = match inline::split(command.as_bytes(), &mut text, &mut words) {
        Ok(()) => {
            let words = words.iter().map(|range| &text[range.clone()]);
            let mut sent = format!("*{}\r\n", words.len()).into_bytes();
            for word in words {
                sent.extend(format!("${}\r\n", word.len()).bytes());
                sent.extend([word, b"\r\n"].concat());
            }
            sent
        }
        // Send it inline, unchanged.
        Err(inline::Unbalanced) => [command.as_bytes(), b"\r\n"].concat(),
    };
    connection.write_all(&sent).expect("the server accepts input");
    let mut bytes = Vec::new();
    read_reply(&mut BufReader::new(connection), &mut bytes).expect("the server replies");
    bytes
}

/// Returns all keys from KEYS or from a full SCAN. They are sorted, because the order is up to the server.
fn all_keys(connection: &TcpStream, command: &str) -> Vec<u8> {
    let (mut keys, mut cursor) = (BTreeSet::new(), "0".to_string());
    loop {
        let bytes = send_command(connection, &command.replacen(" 0", &format!(" {cursor}"), 1));
        let (page, next) = match RespValue::read(&bytes) {
            Ok(Some((RespValue::All(parts), _))) => match <[RespValue; 2]>::try_from(parts) {
                Ok([RespValue::Bytes(next), RespValue::All(page)]) => (page, next),
                Ok(two) => (two.to_vec(), b"0".to_vec()),
                Err(parts) => (parts, b"0".to_vec()),
            },
            _ => return bytes,
        };
        keys.extend(page.into_iter().filter_map(RespValue::text));
        cursor = String::from_utf8(next).expect("a number");
        if cursor == "0" {
            return keys.into_iter().collect::<Vec<_>>().join(" ").into_bytes();
        }
    }
}

/// Returns a server's replies to all cases. Commands share a connection until the server closes it; each `raw:` case
/// gets its own.
fn replies(address: SocketAddr, cases: &[Case]) -> Vec<String> {
    let mut connection = stream(address);
    let answer = |case: &Case| {
        let mut bytes = Vec::new();
        if let Some(raw) = case.sent.strip_prefix("raw:") {
            let own = stream(address);
            (&own).write_all(&unescaped(raw)).expect("the server accepts input");
            own.shutdown(Shutdown::Write).expect("the connection is open");
            // Closing a socket with unread input resets the connection.
            let _ = io::copy(&mut &own, &mut bytes);
        } else {
            bytes = match case.sent.strip_prefix("whole:") {
                Some(sent) => all_keys(&connection, sent),
                None => send_command(&connection, &case.sent),
            };
            if bytes.starts_with(b"-ERR Protocol error") || case.sent.starts_with("QUIT") {
                connection = stream(address);
            }
        }
        bytes.escape_ascii().to_string()
    };
    cases.iter().map(answer).collect()
}

/// Expands the escapes `\r` and `\n`.
fn unescaped(text: &str) -> Vec<u8> {
    text.replace("\\r", "\r").replace("\\n", "\n").into_bytes()
}

/// Returns whether a line of the table is a case, rather than a heading or blank.
fn is_case(line: &&str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

fn table() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/redis_conformance/cases.txt")
}

#[test]
fn replies_match_redis_except_for_documented_differences() {
    let text = fs::read_to_string(table()).expect("the table");
    let mut cases: Vec<Case> = text.lines().filter(is_case).map(Case::read).collect();
    let cluster = Cluster::start(1, &["--max-value", "1048576", "--max-key", "512"]);
    let ours = replies(cluster.address(0), &cases);
    let renews = std::env::var_os("RENEW_ANSWERS").is_some();
    if let Some(redis) = Redis::start() {
        let replies = replies(redis.address, &cases);
        for (case, answer) in cases.iter_mut().zip(replies) {
            assert!(renews || case.answer == answer, "Redis replies {answer} to {}", case.sent);
            case.answer = answer;
        }
    }
    if renews {
        for (case, ours) in cases.iter_mut().zip(&ours) {
            let reason = case.difference.take().map(|(_, reason)| reason).unwrap_or_default();
            case.difference = (case.answer != *ours).then(|| (ours.clone(), reason));
        }
        let mut lines = cases.iter().map(Case::line);
        let new = text.lines().map(|line| match is_case(&line) {
            true => lines.next().expect("a case") + "\n",
            false => format!("{line}\n"),
        });
        return fs::write(table(), new.collect::<String>()).expect("a file");
    }
    for (case, ours) in cases.iter().zip(&ours) {
        assert_eq!(case.ours(), ours, "reply to {}", case.sent);
        let has_reason = case.difference.as_ref().is_none_or(|(_, reason)| !reason.is_empty());
        assert!(has_reason, "{}: the table gives no reason for differing from Redis", case.sent);
    }
    let equal = cases.iter().filter(|case| case.difference.is_none()).count();
    assert!(
        100 * equal >= MIN_EQUAL_PERCENT * cases.len(),
        "only {equal} of {} are equal",
        cases.len()
    );
}
