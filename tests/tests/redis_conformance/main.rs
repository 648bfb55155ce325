//! Redis conformance: compares a node's replies with those of Redis. The tables in this directory record both. A line has
//! a command and the reply of Redis, and then the node's reply and the reason for it if that differs.
//!
//! | Prefix of a case | Meaning |
//! | --- | --- |
//! | `raw:` | It is sent as raw bytes |
//! | `whole:` | The full set of returned keys is compared |
//! | `other:` | It is sent on a second connection |
//! | `rounded:` | The reply is a time to live, which is rounded up to 100 s |
//! | `resp2:`, `resp3:` | It runs only in that protocol. Other cases record RESP2, and only their nulls differ in RESP3 |
//!
//! One difference is not in the tables: Redis ends the error of a script with its hash and a line number.
//!
//! If redis-server is installed, its recorded replies are checked too. To regenerate the tables, run `RENEW_ANSWERS=1
//! cargo test -p tests --test redis_conformance`.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod ifeq;
#[path = "../../src/fuzz/session/reference/mod.rs"]
mod reference;
mod sequences;

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    io::{self, BufRead, BufReader, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
};

use kv::resp::codec::{inline, reply_parser::RespValue};
use tests::{
    cluster::{Cluster, PATIENT, consecutive_ports, local, stream},
    process::eventually,
};

/// The Redis release whose replies are in the table.
const VERSION: &str = "v=7.0.15";

/// The minimum percentage of replies that must equal those of Redis.
const MIN_EQUAL_PERCENT: usize = 95;

/// The conditions under which a table runs.
#[derive(Clone, Copy, Debug)]
struct Setup {
    /// The version of RESP.
    protocol: u8,
    nodes: u16,
}

/// A sole owner runs conditional commands without consensus, so they are compared on three nodes too.
const SETUPS: [Setup; 4] = [
    Setup { protocol: 2, nodes: 1 },
    Setup { protocol: 3, nodes: 1 },
    Setup { protocol: 2, nodes: 3 },
    Setup { protocol: 3, nodes: 3 },
];

impl Setup {
    /// Converts a recorded reply to this protocol.
    fn convert(self, reply: &str) -> String {
        match self.protocol {
            2 => reply.to_string(),
            _ => reply.replace(r"$-1\r\n", r"_\r\n").replace(r"*-1\r\n", r"_\r\n"),
        }
    }

    fn runs(self, case: &Case) -> bool {
        case.protocol().is_none_or(|protocol| protocol == self.protocol)
    }

    /// Returns whether the table holds the case's replies from this setup.
    fn records(self, case: &Case) -> bool {
        self.nodes == 1 && case.protocol().unwrap_or(2) == self.protocol
    }
}

/// A line of a table.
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
        let sent = parts.next().expect("a case");
        let answer = parts.next().unwrap_or_default();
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

    /// Returns the only protocol in which the case runs, if it names one.
    fn protocol(&self) -> Option<u8> {
        self.sent.strip_prefix("resp")?.split_once(':')?.0.parse().ok()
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
    fn start(users: Option<&str>) -> Option<Self> {
        let version = Command::new("redis-server").arg("--version").output().ok()?;
        let is_known = String::from_utf8_lossy(&version.stdout).contains(VERSION);
        let port = is_known.then(|| consecutive_ports(1))?;
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(users.into_iter().flat_map(|users| ["--aclfile", users]));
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
    let mut text = Vec::new();
    let mut words = Vec::new();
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
    let mut keys = BTreeSet::new();
    let mut cursor = "0".to_string();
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

/// Rounds a positive integer reply up to a multiple of 100.
fn rounded(reply: Vec<u8>) -> Vec<u8> {
    match RespValue::read(&reply) {
        Ok(Some((RespValue::Number(number @ 1..), _))) => {
            format!(":{}\r\n", number.unsigned_abs().next_multiple_of(100)).into_bytes()
        }
        _ => reply,
    }
}

/// Removes the hash and the line that Redis appends to the error of a script. Orrery's errors end without them.
fn without_script_location(reply: String) -> String {
    match reply.rsplit_once(" script: ") {
        Some((error, location)) if location.contains(", on @user_script:") => {
            format!(r"{error}\r\n")
        }
        _ => reply,
    }
}

/// Sends bytes on a connection of their own, and returns all that the server sends back.
fn send_raw(address: SocketAddr, raw: &str) -> Vec<u8> {
    let own = stream(address);
    let mut bytes = Vec::new();
    (&own).write_all(&unescaped(raw)).expect("the server accepts input");
    own.shutdown(Shutdown::Write).expect("the connection is open");
    // Closing a socket with unread input resets the connection.
    let _ = io::copy(&mut &own, &mut bytes);
    bytes
}

/// Returns a server's replies to the cases that a setup runs. Commands share a connection until the server closes it.
fn replies(address: SocketAddr, setup: Setup, cases: &[Case]) -> Vec<String> {
    let open = || {
        let connection = stream(address);
        if setup.protocol == 3 {
            assert!(send_command(&connection, "HELLO 3").starts_with(b"%"));
        }
        connection
    };
    let mut connection = open();
    let other = open();
    let answer = |case: &Case| {
        let bytes = match case.sent.split_once(':') {
            Some(("raw", raw)) => return send_raw(address, raw),
            Some(("whole", sent)) => all_keys(&connection, sent),
            Some(("other", sent)) => send_command(&other, sent),
            Some(("rounded", sent)) => rounded(send_command(&connection, sent)),
            Some(("resp2" | "resp3", sent)) => send_command(&connection, sent),
            _ => send_command(&connection, &case.sent),
        };
        if bytes.starts_with(b"-ERR Protocol error") || case.sent.starts_with("QUIT") {
            connection = open();
        }
        bytes
    };
    let replies = cases.iter().filter(|case| setup.runs(case)).map(answer);
    replies.map(|bytes| bytes.escape_ascii().to_string()).collect()
}

/// Expands the escapes `\r` and `\n`.
fn unescaped(text: &str) -> Vec<u8> {
    text.replace("\\r", "\r").replace("\\n", "\n").into_bytes()
}

/// Returns whether a line of the table is a case, rather than a heading or blank.
fn is_case(line: &&str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

fn path(name: &str) -> String {
    format!("{}/tests/redis_conformance/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs the cases on both servers, and describes each reply that is not the recorded one. With `renews`, it first records
/// the replies that this setup provides.
fn mismatches(cases: &mut [Case], setup: Setup, users: Option<&str>, renews: bool) -> Vec<String> {
    let mut args = [&PATIENT[..], &["--max-value", "1048576", "--max-key", "512"]].concat();
    args.extend(users.into_iter().flat_map(|users| ["--acl-file", users, "--trusted-network"]));
    let cluster = Cluster::start(setup.nodes, &args);
    let ours = replies(cluster.address(0), setup, cases);
    let theirs = Redis::start(users).map(|redis| replies(redis.address, setup, cases));
    if theirs.is_none() {
        tests::skip(&format!("check of the recorded replies: no redis-server {VERSION}"));
    }
    let mut theirs = theirs.into_iter().flatten();
    let mut mismatches = Vec::new();
    for (case, ours) in cases.iter_mut().filter(|case| setup.runs(case)).zip(ours) {
        let theirs =
            theirs.next().map_or_else(|| setup.convert(&case.answer), without_script_location);
        if renews && setup.records(case) {
            let reason = case.difference.take().map(|(_, reason)| reason).unwrap_or_default();
            case.difference = (theirs != ours).then(|| (ours.clone(), reason));
            case.answer.clone_from(&theirs);
        }
        for (server, found, recorded) in
            [("Redis", theirs, case.answer.as_str()), ("Orrery", ours, case.ours())]
        {
            if found != setup.convert(recorded) {
                let sent = &case.sent;
                mismatches
                    .push(format!("{setup:?} {sent}: {server} replies {found}, not {recorded}"));
            }
        }
    }
    mismatches
}

/// Checks a table in each setup. At least `min_equal_percent` of its replies must equal those of Redis.
fn compare(table: &str, setups: &[Setup], users: Option<&str>, min_equal_percent: usize) {
    let text = fs::read_to_string(path(table)).expect("the table");
    let mut cases: Vec<Case> = text.lines().filter(is_case).map(Case::read).collect();
    let renews = std::env::var_os("RENEW_ANSWERS").is_some();
    let run = |setup: &Setup| mismatches(&mut cases, *setup, users, renews);
    let mut faults: Vec<String> = setups.iter().flat_map(run).collect();
    if renews {
        let mut lines = cases.iter().map(Case::line);
        let new = text.lines().map(|line| {
            if is_case(&line) { lines.next().expect("a case") + "\n" } else { format!("{line}\n") }
        });
        fs::write(path(table), new.collect::<String>()).expect("a file");
    }
    let lacks_reason =
        |case: &&Case| case.difference.as_ref().is_some_and(|(_, why)| why.is_empty());
    let unexplained = cases.iter().filter(lacks_reason);
    faults.extend(unexplained.map(|case| format!("no reason for differing: {}", case.line())));
    assert!(faults.is_empty(), "{table}:\n{}", faults.join("\n"));
    let equal = cases.iter().filter(|case| case.difference.is_none()).count();
    println!("{table}: {equal} of {} replies equal those of Redis", cases.len());
    assert!(100 * equal >= min_equal_percent * cases.len(), "too few replies are equal");
}

#[test]
fn replies_match_redis_except_for_documented_differences() {
    compare("cases.txt", &SETUPS[..1], None, MIN_EQUAL_PERCENT);
}

#[test]
fn conditional_commands_reply_as_in_redis() {
    compare("strings.txt", &SETUPS, None, MIN_EQUAL_PERCENT);
}

#[test]
fn transactions_on_one_key_reply_as_in_redis() {
    compare("transactions.txt", &SETUPS, None, MIN_EQUAL_PERCENT);
}

#[test]
fn scripts_on_one_key_reply_as_in_redis() {
    // A section of this table lists what scripts cannot do here.
    compare("scripts.txt", &SETUPS, None, 85);
}

#[test]
fn conditional_commands_need_the_same_permissions_as_in_redis() {
    compare("permissions.txt", &SETUPS, Some(&path("users.acl")), MIN_EQUAL_PERCENT);
}
