//! `SET … IFEQ`, which Redis 7.0 lacks. The expected replies are those that Valkey 8.1 documents.

use tests::cluster::{Cluster, PATIENT};

use crate::{SETUPS, path, send_command};

const NULL: &str = r"$-1\r\n";
const OK: &str = r"+OK\r\n";
const SYNTAX: &str = r"-ERR syntax error\r\n";
const NO_KEY: &str =
    r"-NOPERM this user has no permissions to access one of the keys used as arguments\r\n";

const CASES: &[(&str, &str)] = &[
    ("SET k new IFEQ old", NULL),
    ("SET k new IFEQ ''", NULL),
    ("EXISTS k", r":0\r\n"),
    ("SET k old", OK),
    ("SET k new IFEQ OLD", NULL),
    ("SET k new IFEQ ol", NULL),
    ("SET k '' ifeq old", OK),
    ("SET k NX IFEQ ''", OK),
    ("SET k 1 IFEQ NX PXAT 4102444800123", OK),
    ("SET k 2 IFEQ 01", NULL),
    ("SET k 2 KEEPTTL IFEQ 1", OK),
    ("SET k 3 IFEQ 1 GET", r"$1\r\n2\r\n"),
    ("PEXPIRETIME k", r":4102444800123\r\n"),
    ("SET k 3 GET IFEQ 2", r"$1\r\n2\r\n"),
    ("TTL k", r":-1\r\n"),
    ("SET k 4 IFEQ", SYNTAX),
    ("SET k 4 IFEQ 3 NX", SYNTAX),
    ("SET k 4 NX IFEQ 3", SYNTAX),
    ("SET k 4 IFEQ 3 XX", SYNTAX),
    ("SET k 4 XX IFEQ 3", SYNTAX),
    ("SET k 4 IFEQ 3 EX 0", r"-ERR invalid expire time in \'set\' command\r\n"),
    ("MULTI", OK),
    ("SET k 4 IFEQ 3", r"+QUEUED\r\n"),
    ("SET k 5 IFEQ 3", r"+QUEUED\r\n"),
    ("EXEC", r"*2\r\n+OK\r\n$-1\r\n"),
    (r#"EVAL "return redis.call('SET', KEYS[1], 5, 'IFEQ', 4)" 1 k"#, OK),
    ("SET k 6 IFEQ 5 PXAT 1", OK),
    ("SET k 7 IFEQ 6 GET", NULL),
    // The reply reveals the value, so write access is not enough.
    ("AUTH app secret", OK),
    ("SET write:k 1", OK),
    ("SET write:k 2 IFEQ 1", NO_KEY),
    ("SET read:k 2 IFEQ 1", NO_KEY),
    ("SET app:k 2 IFEQ 1", NULL),
];

#[test]
fn set_with_ifeq_writes_only_over_an_equal_value() {
    let users = path("users.acl");
    for setup in SETUPS {
        let cluster = Cluster::start(
            setup.nodes,
            &[&PATIENT[..], &["--acl-file", &users, "--trusted-network"]].concat(),
        );
        let connection = cluster.stream(0);
        send_command(&connection, &format!("HELLO {}", setup.protocol));
        for (command, expected) in CASES {
            let reply = send_command(&connection, command).escape_ascii().to_string();
            assert_eq!(reply, setup.convert(expected), "{setup:?} {command}");
        }
    }
}
