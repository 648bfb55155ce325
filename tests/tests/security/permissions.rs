//! Logins, permissions, and reloads of the users.

use std::{
    io::{BufRead as _, BufReader},
    net::{SocketAddr, TcpStream},
    process::Command,
};

use kv::resp::table::{COMMANDS, spec::CommandSpec, verb::Verb};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, consecutive_ports, local},
    process::{Process, binary, eventually, refused},
};

use crate::{Client, Files, USERS, args, assert_has, encode};

const NOAUTH: &str = "NOAUTH Authentication required.";
const NO_KEY: &str =
    "NOPERM this user has no permissions to access one of the keys used as arguments";

pub fn start(files: &Files) -> Cluster {
    Cluster::start(1, &args(&files.acl(), &["--allow-flush"]))
}

/// Starts redis-server with the same users, if it is installed and its version starts with one of `versions`.
pub fn start_redis(files: &Files, versions: &[&str]) -> Option<(Process, SocketAddr)> {
    let version = Command::new("redis-server").arg("--version").output().ok()?;
    let version = String::from_utf8_lossy(&version.stdout);
    let port = versions
        .iter()
        .any(|prefix| version.contains(&format!("v={prefix}.")))
        .then(|| consecutive_ports(1))?;
    let mut command = Command::new("redis-server");
    command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
    command.args(["--aclfile", &files.path("users.acl")]);
    let process = Process::run("redis-server", command);
    eventually("redis-server", || TcpStream::connect(local(port)).ok());
    Some((process, local(port)))
}

/// Returns a command with the least number of arguments. Only a key has a meaningful value.
fn sample(spec: &CommandSpec, key: &str) -> String {
    let mut words: Vec<&str> = spec.name.split('|').collect();
    words.resize(spec.arity.unsigned_abs().into(), "x");
    for keys in spec.keys.iter() {
        words[keys.first as usize] = key;
    }
    words.join(" ")
}

/// Sends a command on a new connection. Returns its error if that is about access, and `None` if the server lacks it.
fn verdict(address: SocketAddr, user: Option<&str>, command: &[u8]) -> Option<String> {
    let mut client = user.into_iter().fold(Client::plain(address), Client::logged_in);
    client.send(command).unwrap();
    let mut line = String::new();
    BufReader::new(client.0).read_line(&mut line).unwrap();
    let reply = line.strip_prefix('-').unwrap_or_default().trim_end().to_string();
    let is_denied = reply.contains("NOAUTH") || reply.contains("NOPERM");
    (!reply.starts_with("ERR unknown")).then(|| if is_denied { reply } else { "allowed".into() })
}

/// Returns a part of the verdict that the rules in [`USERS`] call for.
fn expected(spec: &CommandSpec, user: Option<&str>, key: &str) -> String {
    let is_in = |category| spec.categories.contains(&category);
    let no_command =
        format!("NOPERM this user has no permissions to run the '{}' command", spec.name);
    match user {
        None if spec.name == "hello" => "NOAUTH HELLO must be called".into(),
        _ if ["auth", "hello", "quit", "reset"].contains(&spec.name) => "allowed".into(),
        None => NOAUTH.into(),
        Some("reader") if !is_in("@read") || is_in("@admin") => no_command,
        Some("app") if is_in("@admin") || spec.verb == Verb::Flush => no_command,
        Some("app") if spec.keys.is_some() && !key.starts_with("app:") => NO_KEY.into(),
        Some(_) => "allowed".into(),
    }
}

#[test]
fn every_command_is_checked_for_every_user_as_in_redis() {
    let files = Files::new();
    // Later releases word their errors differently.
    let node = start(&files);
    let redis = start_redis(&files, &["7.0"]);
    let all = COMMANDS.iter().flat_map(|spec| [spec].into_iter().chain(spec.subcommands));
    let mut checked = 0;
    let mut compared = 0;
    for spec in all.filter(|spec| spec.subcommands.is_empty() || spec.arity == -1) {
        for user in [None, Some("reader"), Some("app"), Some("admin")] {
            for key in ["app:key", "other:key"] {
                let line = sample(spec, key);
                // A lone node runs an encoded GET or SET on the fast path, and an inline one on the general path.
                let [ours, inline] = [encode(&line), format!("{line}\r\n").into_bytes()]
                    .map(|command| verdict(node.address(0), user, &command).expect(&line));
                assert!(ours.contains(&expected(spec, user, key)), "{user:?} {line}: {ours}");
                assert_eq!(ours, inline, "{user:?} {line}");
                checked += 1;
                let theirs = redis.as_ref().and_then(|(_, at)| verdict(*at, user, &encode(&line)));
                // In Redis, FLUSHALL is not in @admin.
                let differs = spec.verb == Verb::Flush && user == Some("app");
                if let Some(theirs) = theirs.filter(|_| !differs) {
                    assert_eq!(ours, theirs, "{user:?} {line}");
                    compared += 1;
                }
            }
        }
    }
    match redis {
        Some(_) => assert!(compared > checked * 3 / 4, "{compared} of {checked}"),
        None => tests::skip("comparison of permissions: Redis 7.0 is not installed"),
    }
    println!("{checked} cases on both paths; {compared} of them equal to redis-server");
}

#[test]
fn listings_reveal_only_keys_that_the_user_may_read() {
    let files = Files::new();
    let node = start(&files);
    let [mut admin, mut app] =
        ["admin", "app"].map(|user| Client::plain(node.address(0)).logged_in(user));
    for number in 0..20 {
        drop(admin.ask(&format!("SET hidden:{{tag}}{number} v")));
    }
    assert_eq!(app.ask("RANDOMKEY"), "nil");
    assert_eq!(app.ask("SET app:{tag} v"), "OK");
    let slot: u64 = app.ask("CLUSTER KEYSLOT tag").parse().unwrap();
    for command in ["KEYS *", "RANDOMKEY", &format!("CLUSTER GETKEYSINSLOT {slot} 1")] {
        assert_eq!(app.ask(command), "app:{tag}", "{command}");
    }
    let page = app.ask(&format!("SCAN {} COUNT 100", slot << 32));
    assert_eq!(page.split_once(' ').unwrap().1, "app:{tag}");
    assert_eq!(admin.ask("KEYS *").split(' ').count(), 21);
}

#[test]
fn reload_reaches_open_connections_unless_the_file_is_invalid() {
    let files = Files::new();
    let node = start(&files);
    let [mut admin, mut app, mut reader] =
        ["admin", "app", "reader"].map(|user| Client::plain(node.address(0)).logged_in(user));
    for (broken, cause) in
        [(USERS.to_string() + "user new on +@reed", "line 5"), (String::new(), "no user")]
    {
        let file = files.write("users.acl", &broken);
        assert_has(&admin.ask("ACL LOAD"), &["ERR", &file, cause]);
        assert_has(&admin.ask("INFO security"), &["reload_error:", cause]);
        assert_eq!(app.ask("SET app:key v"), "OK");
    }
    assert_eq!([app.ask("MULTI"), app.ask("SET app:key queued")], ["OK", "QUEUED"]);
    let changed = USERS.replace("~app:*", "~new:*").replace("reader on", "reader off");
    files.write("users.acl", &format!("\u{feff}\r\n{}", changed.replace('\n', "\r\n\r\n")));
    node.nodes[0].signal(Signal::HUP);
    node.nodes[0].logs("reloaded");
    assert_has(&app.ask("EXEC"), &["EXECABORT"]);
    assert_eq!(admin.ask("GET app:key"), "v");
    assert_eq!(app.ask("GET app:key"), NO_KEY);
    assert!(reader.try_ask("GET app:key").is_err());
    assert_eq!(admin.ask("CLIENT KILL USER app"), "1");
    assert_eq!(admin.ask("CLIENT KILL USER default SKIPME no"), "0");
    assert_eq!(admin.ask("CLIENT KILL USER nobody"), "ERR No such user 'nobody'");
}

#[test]
fn password_comes_from_a_file_or_the_environment() {
    let files = Files::new();
    let saved = files.write("password", "\u{feff}Secret\r\n\r\n");
    let from_file = Cluster::start(1, &["--password-file", &saved]);
    let port = consecutive_ports(1);
    let mut command = Command::new(binary());
    command.args(["serve", "--in-memory", "--client", &local(port).to_string()]);
    command.args(["--peer", &local(port + 10_000).to_string()]).env("ORRERY_PASSWORD", "Secret");
    let mut from_variable = Process::run("n1", command);
    from_variable.line("ready ").unwrap();
    for address in [from_file.address(0), local(port)] {
        let mut client = Client::plain(address);
        let replies = ["GET k", "AUTH secret", "AUTH Secret", "ACL WHOAMI", "RESET", "GET k"]
            .map(|line| client.ask(line).split(' ').next().unwrap().to_string());
        assert_eq!(replies, ["NOAUTH", "WRONGPASS", "OK", "default", "RESET", "NOAUTH"]);
    }
    let both =
        refused(&["serve", "--password-file", &saved, "--acl-file", &files.path("users.acl")]);
    assert_has(&both, &["users.acl", "defines the default user"]);
}

#[test]
fn no_password_appears_in_logs_or_replies() {
    let files = Files::new();
    let secret = ["--peer-secret-file", &files.write("peers", "peer-secret")];
    let cluster = Cluster::start(2, &args(&files.acl(), &secret));
    let mut admin = Client::plain(cluster.address(0)).logged_in("admin");
    let mut shown =
        ["AUTH admin-secret admin", "AUTH app wrong-secret", "HELLO 2 AUTH app long app-secret"]
            .map(|line| admin.ask(line))
            .concat();
    // The commands behind a slow one are slow too.
    cluster.nodes[1].signal(Signal::STOP);
    let lines =
        ["SET k v", "AUHT app-secret", "ACL SETUSER x >app-secret", "AUTH admin admin-secret"];
    admin.send(&lines.map(encode).concat()).unwrap();
    for _ in lines.iter() {
        drop(admin.receive().unwrap());
    }
    for command in ["SLOWLOG GET", "CLIENT LIST", "INFO", "ACL LOG", "ACL LIST"] {
        shown += &admin.ask(command);
    }
    shown += &cluster.nodes[0].log();
    assert_has(
        &shown,
        &["SET k v", "user=admin", "acl_access_denied_auth:2", "reason auth", "rejected a login"],
    );
    assert!(!shown.contains("secret"), "{shown}");
}
