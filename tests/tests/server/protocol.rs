//! The Redis protocol on a real process: input from client libraries, from people, and from web browsers.

use std::{io::Write as _, net::Shutdown};

use kv::resp::codec::reply;
use redis::{Commands as _, Connection, Value};
use tests::{
    cluster::{Cluster, PATIENT, read_all},
    process::{TEST_TIMEOUT, eventually},
};

/// Sends bytes, and returns all replies until the connection closes.
fn exchange(cluster: &Cluster, bytes: &[u8]) -> String {
    let stream = cluster.stream(0);
    let mut writer = &stream;
    std::thread::scope(|scope| {
        scope.spawn(move || {
            // The write fails if the node closes the connection first.
            let _ = writer.write_all(bytes);
            let _ = writer.shutdown(Shutdown::Write);
        });
        String::from_utf8_lossy(&read_all(&stream)).into_owned()
    })
}

fn info(connection: &mut Connection, sections: &[&str]) -> String {
    redis::cmd("INFO").arg(sections).query(connection).unwrap()
}

/// Returns the value of an INFO field.
fn info_field(info: &str, name: &str) -> Option<String> {
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.map(ToString::to_string)
}

#[test]
fn http_requests_run_no_commands_for_any_method_or_split() {
    let cluster = Cluster::start(3, &[]);
    let body = "SET page-1 x\r\nRING EVICT n2 n3\r\n*3\r\n$3\r\nSET\r\n$6\r\npage-2\r\n$1\r\nx\r\n";
    let methods = [
        "GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH", "PRI",
        "SET", "DEL", "INFO", "post",
    ];
    let mut sent = 0;
    for method in methods {
        let request = format!(
            "{method} /page-3 HTTP/1.1\r\nSET page-4 x\r\nAccept: */*\r\nHost: 127.0.0.1:7001\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        assert_eq!(exchange(&cluster, request.as_bytes()), "", "got a reply to {method}");
        sent += 1;
    }
    let post = format!("POST / HTTP/1.1\r\nHost: a\r\n\r\n{body}");
    for cut in 1..post.len() {
        let stream = cluster.stream(0);
        stream.set_nodelay(true).unwrap();
        // The node may close the connection before the second write.
        let _ = (&stream).write_all(&post.as_bytes()[..cut]);
        let _ = (&stream).write_all(&post.as_bytes()[cut..]);
        assert_eq!(read_all(&stream), b"", "got a reply when split at {cut}");
        sent += 1;
    }
    // As in Redis, the command names `POST` and `Host:` close the connection, in arrays too. Earlier commands get their
    // replies.
    for (bytes, before) in [
        ("PING\r\nHost: a\r\nSET page-5 x\r\n", "+PONG\r\n"),
        ("*1\r\n$4\r\nPOST\r\nSET page-5 x\r\n", ""),
        ("GET /\r\nhost: a\r\nSET page-5 x\r\n", "$-1\r\n"),
    ] {
        assert_eq!(exchange(&cluster, bytes.as_bytes()), before);
        sent += 1;
    }
    let mut connection = cluster.connect(0);
    let info = info(&mut connection, &[]);
    assert_eq!(info_field(&info, "http_connections_closed"), Some(sent.to_string()));
    // Not the epoch: publishing the client addresses raises it too.
    let ring = ["ring", "members"].map(|field| info_field(&info, field));
    assert_eq!(ring, [Some("final".into()), Some("3".into())], "an eviction began");
    cluster.nodes[0].logs("closed an HTTP connection");
    let keys = ["page-1", "page-2", "/page-3", "page-4", "page-5"];
    assert_eq!(connection.exists::<_, usize>(&keys).unwrap(), 0, "an HTTP request wrote a key");
}

#[test]
fn inline_commands_parse_quotes_as_redis_does() {
    let cluster = Cluster::start(1, &[]);
    for (line, expected) in [
        (r#"SET "a" b"#, "+OK\r\n"),
        ("GET a", "$1\r\nb\r\n"),
        (r#"SET "a b" 'it\'s'"#, "+OK\r\n"),
        (r#"GET "\x61 b""#, "$4\r\nit's\r\n"),
        (r#"ECHO "\"\n\r\t\b\a\\""#, "$7\r\n\"\n\r\t\x08\x07\\\r\n"),
        ("SET '' \"\"", "+OK\r\n"),
        ("GET ''", "$0\r\n\r\n"),
        (r#"ECHO a"b c""#, "$4\r\nab c\r\n"),
        ("SET \"a v\r\nPING", "-ERR Protocol error: unbalanced quotes in request\r\n"),
        ("SET 'a' 'v\r\nPING", "-ERR Protocol error: unbalanced quotes in request\r\n"),
        ("ECHO \"a\"b\r\nPING", "-ERR Protocol error: unbalanced quotes in request\r\n"),
    ] {
        assert_eq!(exchange(&cluster, format!("{line}\r\n").as_bytes()), expected, "{line}");
    }
    let mut connection = cluster.connect(0);
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut connection).unwrap(), 3);
    assert_eq!(connection.exists::<_, usize>(&["\"a\"", "\"a"]).unwrap(), 0);
}

/// If MULTI alone were rejected, the commands after it would run while the Python, Node.js and Rust clients report that
/// nothing was applied.
#[test]
fn aborted_and_discarded_transactions_apply_nothing() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let mut pipeline = redis::pipe();
    let error = pipeline.atomic().set("a", "1").set("b", "2").query::<()>(&mut connection);
    let error = error.unwrap_err().to_string();
    assert!(error.contains("atomic on one key only"), "{error}");
    assert_eq!(connection.exists::<_, usize>(&["a", "b"]).unwrap(), 0, "a write was applied");

    let queued = "+QUEUED\r\n";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    for (sent, expected) in [
        (
            "MULTI|SET a 1|DISCARD|EXEC",
            &["+OK\r\n", queued, "+OK\r\n", "-ERR EXEC without MULTI\r\n"][..],
        ),
        ("MULTI|EXEC", &["+OK\r\n", "*0\r\n"]),
        ("MULTI|MULTI|EXEC", &["+OK\r\n", "-ERR MULTI calls can not be nested\r\n", "*0\r\n"]),
        (
            "MULTI|WATCH a|EXEC",
            &["+OK\r\n", "-ERR WATCH inside MULTI is not allowed\r\n", "*0\r\n"],
        ),
        ("EXEC|DISCARD", &["-ERR EXEC without MULTI\r\n", "-ERR DISCARD without MULTI\r\n"]),
        ("WATCH a|UNWATCH", &["+OK\r\n", "+OK\r\n"]),
        ("MULTI|SET a 1|RESET|SET c 1", &["+OK\r\n", queued, "+RESET\r\n", "+OK\r\n"]),
        ("MULTI|SET a 1|QUIT|SET a 1", &["+OK\r\n", queued, "+OK\r\n"]),
        (
            "MULTI|NOPE|EXEC|DEL c",
            &[
                "+OK\r\n",
                "-ERR unknown command 'NOPE', with args beginning with: \r\n",
                aborted,
                ":1\r\n",
            ],
        ),
        (
            "MULTI|SET a|EXEC",
            &["+OK\r\n", "-ERR wrong number of arguments for 'set' command\r\n", aborted],
        ),
    ] {
        let lines = format!("{}\r\n", sent.replace('|', "\r\n"));
        assert_eq!(exchange(&cluster, lines.as_bytes()), expected.concat(), "{sent}");
    }
    assert_eq!(redis::cmd("DBSIZE").query::<usize>(&mut connection).unwrap(), 0);
}

#[test]
fn large_commands_run_and_oversized_ones_keep_the_connection() {
    let cluster = Cluster::start(3, &PATIENT);
    let mut connection = cluster.connect(0);
    // The node limits the time of each request, but a command takes as long as all of its requests together.
    connection.set_read_timeout(Some(10 * TEST_TIMEOUT)).unwrap();

    // DEL runs a consensus round for each slot, and more rounds empty the slots' registers five seconds later. Those would
    // compete with a DEL that is still running, so the larger command has few slots, and comes first.
    for (count, tags) in [(20_000, 32), (2_048, 2_048)] {
        let pairs: Vec<(String, String)> =
            (0..count).map(|n| (format!("{{{}}}k{n}", n % tags), format!("{n:0200}"))).collect();
        let keys: Vec<&String> = pairs.iter().map(|(key, _)| key).collect();
        let () = connection.mset(&pairs).unwrap();
        let found: Vec<String> = connection.mget(&keys).unwrap();
        assert!(found.iter().eq(pairs.iter().map(|(_, value)| value)), "{count} values");
        assert_eq!(connection.exists::<_, usize>(&keys).unwrap(), count);
        assert_eq!(connection.del::<_, usize>(&keys).unwrap(), count);
        assert_eq!(connection.exists::<_, usize>(&keys).unwrap(), 0);
    }

    let many = [b"*1048577\r\n".to_vec(), b"$1\r\na\r\n".repeat(1_048_577)].concat();
    let set = |length: usize| {
        let mut command = Vec::new();
        reply::command(&mut command, &["SET", "a", &"v".repeat(length)]);
        command
    };
    for (command, reason) in [
        (many, "command with 1048577 arguments exceeds the limit of 1048576"),
        (set(100_000), "the value has 100000 characters, the limit is 200 (--max-value)"),
        (set(2_000_000), "argument of 2000000 bytes exceeds the limit of 1048576"),
    ] {
        let sent = [command.as_slice(), b"PING\r\n"].concat();
        let advice =
            if reason.contains("--max") { "; `orrery limits` raises the limit" } else { "" };
        let expected = format!("-ERR {reason}; nothing was done{advice}\r\n+PONG\r\n");
        assert_eq!(exchange(&cluster, &sent), expected);
    }
    assert_eq!(connection.exists::<_, usize>("a").unwrap(), 0);
}

/// A command with 100,000 keys is fanned out in batches. All at once, its requests would overflow the shards, and other
/// clients would get BUSY.
#[test]
fn large_command_does_not_starve_other_clients() {
    let cluster = Cluster::start(3, &PATIENT);
    let keys = (0..100_000).map(|n| format!("k{}", n % 1_000));
    let words: Vec<String> = ["EXISTS".to_string()].into_iter().chain(keys).collect();
    let mut large = Vec::new();
    reply::command(&mut large, &words);
    let stream = cluster.stream(0);
    let mut other = cluster.connect(0);
    (&stream).write_all(&large.repeat(4)).unwrap();
    let () = other.set("a", "b").unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_all(&stream), b":0\r\n".repeat(4));
    let stats = info(&mut other, &["stats"]);
    assert_eq!(info_field(&stats, "requests_busy").as_deref(), Some("0"));
}

#[test]
fn info_returns_the_requested_sections() {
    let cluster = Cluster::start(2, &[]);
    let mut connection = cluster.connect(0);
    let () = connection.mset(&[("a", "1"), ("b", "2")]).unwrap();
    let headings = |info: &str| -> Vec<String> {
        info.lines().filter_map(|line| line.strip_prefix("# ")).map(ToString::to_string).collect()
    };
    let all = info(&mut connection, &[]);
    assert_eq!(headings(&info(&mut connection, &["DEFAULT"])), headings(&all));
    for word in ["all", "everything"] {
        let mut further = headings(&info(&mut connection, &[word]));
        let count = further.len();
        further.retain(|heading| !headings(&all).contains(heading));
        assert_eq!(
            (further, count),
            (vec!["Commandstats".into()], headings(&all).len() + 1),
            "{word}"
        );
    }
    assert_eq!(headings(&info(&mut connection, &["server", "KEYSPACE"])), ["Server", "Keyspace"]);
    assert_eq!(info(&mut connection, &["nonsense"]), "");
    let replication = info(&mut connection, &["REPLICATION"]);
    assert_eq!(replication, "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n");
    // Fields that Redis tools require.
    for (name, value) in [
        ("redis_version", "7.0.0"),
        ("orrery_version", env!("CARGO_PKG_VERSION")),
        ("redis_mode", "standalone"),
        ("loading", "0"),
        ("blocked_clients", "0"),
        ("cluster_enabled", "0"),
        ("maxclients", "10000"),
        ("db0", "keys=2,expires=0,avg_ttl=0"),
    ] {
        assert_eq!(info_field(&all, name).as_deref(), Some(value), "{name}");
    }
    let number = |info: &str, name| info_field(info, name).unwrap().parse::<u64>().unwrap();
    assert!(number(&all, "used_memory") > 1_000_000);
    assert_eq!(number(&all, "used_memory"), number(&all, "used_memory_rss"));
    // Each INFO is counted only after it has replied.
    let commands = |connection: &mut Connection| {
        number(&info(connection, &["stats"]), "total_commands_processed")
    };
    let before = commands(&mut connection);
    assert_eq!(commands(&mut connection), before + 1);
    eventually("a rate", || {
        let pings = (0..100).all(|_| redis::cmd("PING").query::<String>(&mut connection).is_ok());
        let rate = number(&info(&mut connection, &["stats"]), "instantaneous_ops_per_sec");
        (pings && rate > 0).then_some(())
    });
}

#[test]
fn command_reports_key_positions_and_docs() {
    let cluster = Cluster::start(1, &[]);
    let mut connection = cluster.connect(0);
    let all: Vec<Vec<Value>> = redis::cmd("COMMAND").query(&mut connection).unwrap();
    let count: usize = redis::cmd("COMMAND").arg("COUNT").query(&mut connection).unwrap();
    let names: Vec<String> = redis::cmd("COMMAND").arg("LIST").query(&mut connection).unwrap();
    let commands = names.iter().filter(|name| !name.contains('|')).count();
    assert_eq!((all.len(), commands), (count, count));
    assert!(names.contains(&"client|kill".into()));
    let mut string_commands = redis::cmd("COMMAND");
    string_commands.arg(&["LIST", "FILTERBY", "ACLCAT", "STRING"]);
    let string_commands: Vec<String> = string_commands.query(&mut connection).unwrap();
    assert!(string_commands.contains(&"get".into()));
    assert!(!string_commands.contains(&"del".into()));
    let key_spec = |name: &str| -> (i64, i64, i64, i64) {
        let has_name = |entry: &&Vec<Value>| entry[0] == Value::BulkString(name.into());
        let entry = all.iter().find(has_name).unwrap();
        let number = |at: usize| redis::from_redis_value::<i64>(entry[at].clone()).unwrap();
        (number(1), number(3), number(4), number(5))
    };
    assert_eq!(key_spec("get"), (2, 1, 1, 1));
    assert_eq!(key_spec("mset"), (-3, 1, -1, 2));
    assert_eq!(key_spec("mget"), (-2, 1, -1, 1));
    assert_eq!(key_spec("ring"), (-1, 0, 0, 0));
    let mut docs = redis::cmd("COMMAND");
    let docs: Vec<(String, Vec<Value>)> =
        docs.arg("DOCS").arg(&["mset", "nope"]).query(&mut connection).unwrap();
    assert_eq!((docs.len(), docs[0].0.as_str()), (1, "mset"));
    let keys: Vec<String> = redis::cmd("COMMAND")
        .arg(&["GETKEYS", "MSET", "a", "1", "b", "2"])
        .query(&mut connection)
        .unwrap();
    assert_eq!(keys, ["a", "b"]);
    let hello = exchange(&cluster, b"HELLO 3\r\n");
    assert!(
        hello.starts_with("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.0.0\r\n")
    );
}
