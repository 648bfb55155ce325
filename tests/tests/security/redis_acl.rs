//! Rule merging and the denial log, compared with Redis.

use kv::resp::codec::reply_parser::RespValue;
use tests::process::orrery;

use crate::{
    Client, Files, encode,
    permissions::{start, start_redis},
    text,
};

const DEFAULT_USER: &str = "user default on nopass ~* &* +@all\n";
const VERSIONS: &[&str] = &["7", "8"];
const NO_REDIS: &str = "the comparison of ACLs needs redis-server 7 or 8";

fn items(reply: RespValue) -> Vec<RespValue> {
    let RespValue::All(items) = reply else { panic!("not an array: {}", text(reply)) };
    items
}

fn list(client: &mut Client, command: &str) -> impl Iterator<Item = RespValue> + use<> {
    client.send(&encode(command)).unwrap();
    items(client.receive().unwrap()).into_iter()
}

/// Returns ACL LIST without the command rules, which each release of Redis abbreviates in its own way.
fn listed_users(client: &mut Client) -> Vec<String> {
    let is_compared = |word: &&str| !word.starts_with(['+', '-']) && *word != "sanitize-payload";
    let shorten = |line| text(line).split(' ').filter(is_compared).collect::<Vec<_>>().join(" ");
    list(client, "ACL LIST").map(shorten).collect()
}

/// Returns those of `probes` that a user may not run.
fn denied<'a>(client: &mut Client, user: usize, probes: &[&'a str]) -> Vec<&'a str> {
    assert_eq!(client.ask(&format!("AUTH u{user} any")), "OK");
    probes.iter().copied().filter(|probe| client.ask(probe).starts_with("NOPERM")).collect()
}

/// Compares a user for each sequence of three `rules` after `base`. Redis accepts those of `last` only at the end.
fn compare_sequences(base: &str, rules: &[&str], last: &[&str], probes: &[&str]) {
    let mut lines = Vec::new();
    for first in rules {
        for second in rules {
            for third in rules.iter().chain(last) {
                lines.push(format!("user u{} {base} {first} {second} {third}\n", lines.len()));
            }
        }
    }
    let files = Files::new();
    let written = lines.concat() + DEFAULT_USER;
    files.write("users.acl", &written);
    let Some((_redis, address)) = start_redis(&files, VERSIONS) else {
        return tests::skip(NO_REDIS);
    };
    let node = start(&files);
    let connect = || [node.address(0), address].map(Client::plain);
    let [mut admin, mut redis_admin] = connect();
    assert_eq!(redis_admin.ask("ACL SAVE"), "OK");
    for file in [written, files.read("users.acl")] {
        files.write("users.acl", &file);
        assert_eq!(admin.ask("ACL LOAD"), "OK");
        let [ours, theirs] = [&mut admin, &mut redis_admin].map(listed_users);
        assert_eq!(ours.len(), theirs.len());
        for (ours, theirs) in ours.iter().zip(&theirs) {
            assert_eq!(ours, theirs);
        }
        if probes.is_empty() {
            continue;
        }
        let mut clients = connect();
        for (user, line) in lines.iter().enumerate() {
            let [ours, theirs] = clients.each_mut().map(|client| denied(client, user, probes));
            assert_eq!(ours, theirs, "{line}");
        }
    }
}

#[test]
fn command_rules_merge_as_in_redis() {
    let rules = ["+@all", "+@read", "-@string", "-@slow", "+GET", "+client", "-client|id"];
    let probes = ["GET k", "STRLEN k", "TTL k", "SET k v", "CLIENT ID", "CLIENT GETNAME"];
    compare_sequences("on nopass ~*", &rules, &["nocommands", "-client"], &probes);
}

#[test]
fn key_rules_merge_as_in_redis() {
    let rules = ["%R~a*", "%W~a*", "%W~a?", "~b", "%R~*", "resetkeys"];
    let probes = ["GET a1", "UNLINK a1", "GETEX a1", "EXISTS a12", "MGET a1 b"];
    compare_sequences("on nopass +@all", &rules, &["~*", "allkeys"], &probes);
}

#[test]
fn password_and_channel_rules_merge_as_in_redis() {
    let rules = [">a", ">b >a <a", "nopass", "resetpass", "reset", "&a", "resetchannels"];
    compare_sequences("on", &rules, &["&*", "off"], &[]);
}

#[test]
fn rules_may_name_what_redis_8_added() {
    let files = Files::new();
    for (rules, is_valid) in [
        ("-@json +@array -JSON.SET +hexpire -hotkeys|get -cluster|slot-stats", true),
        ("-@jsno", false),
        ("-client.kill", false),
    ] {
        let file = files.write("users.acl", &format!("user default {rules}"));
        let (code, _, errors) = orrery(&["config", "check", "--acl-file", &file]);
        assert_eq!(code == Some(0), is_valid, "{rules}: {errors}");
    }
}

/// Commands, and the count, reason, context, object and user of the entries that they leave.
const DENIALS: &[(&str, &[&str])] = &[
    ("GET b;INCR a;SET b 1", &["2 key toplevel b app", "1 command toplevel incr app"]),
    ("MGET a b c;CLIENT ID", &["1 command toplevel client|id app", "1 key toplevel b app"]),
    ("INCR;NOSUCH b;GET a", &[]),
    ("GET b;MULTI;GET b;EXEC;GET b", &["2 key toplevel b app", "1 key multi b app"]),
    ("MULTI;INCR b;DISCARD", &["1 command multi incr app"]),
    ("EVAL return 1 b", &["1 key toplevel b app"]),
    ("EVAL redis.call('get','b') 0", &["1 key lua b app"]),
    ("AUTH app x;HELLO 2 AUTH app x", &["1 auth toplevel HELLO app", "1 auth toplevel AUTH app"]),
];

#[test]
fn denial_log_groups_entries_as_in_redis() {
    let files = Files::new();
    files.write(
        "users.acl",
        &format!("{DEFAULT_USER}user app on >app-secret ~a +@all -incr -client|id"),
    );
    let summary = |entry| {
        let values = items(entry).into_iter().skip(1).step_by(2);
        values.take(5).map(text).collect::<Vec<_>>().join(" ")
    };
    let check = |server: &str, address| {
        let mut app = Client::plain(address).logged_in("app");
        for (commands, expected) in DENIALS {
            assert_eq!(app.ask("ACL LOG RESET"), "OK");
            for command in commands.split(';') {
                drop(app.ask(command));
            }
            let entries: Vec<_> = list(&mut app, "ACL LOG").map(summary).collect();
            assert_eq!(entries, *expected, "{server}: {commands}");
        }
    };
    let node = start(&files);
    check("Orrery", node.address(0));
    let Some((_redis, address)) = start_redis(&files, VERSIONS) else {
        return tests::skip(NO_REDIS);
    };
    check("Redis", address);
}
