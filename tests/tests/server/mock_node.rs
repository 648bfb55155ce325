//! The command line against a node with fixed replies.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

use kv::core::env::Failure;
use serde_json::json;
use tests::process::{failure_code, orrery};

/// Starts a node that sends the encoded reply of each command name, and returns its address.
fn mock_node(replies: Vec<(&'static str, String)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serve = move |stream: TcpStream| {
        // A command's name is a line of its own.
        for line in BufReader::new(&stream).lines().map_while(Result::ok) {
            if let Some((_, reply)) = replies.iter().find(|(name, _)| *name == line) {
                (&stream).write_all(reply.as_bytes()).unwrap();
            }
        }
    };
    thread::spawn(move || {
        for stream in listener.incoming() {
            serve(stream.unwrap());
        }
    });
    address
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Returns the reply to RING of a member without pending work, with this readiness.
fn idle_ring(ready: bool) -> String {
    let member = json!({ "id": "n1", "address": "a:1", "state": "Active", "tokens": 1, "slots": 1, "share": 1.0 });
    let ring = json!({
        "cluster": "c", "epoch": 1, "joint": false, "replication": 1, "node": "n1", "serves": true,
        "released": false, "members": [member], "slots_to_pull": 0, "slots_to_hand_over": 0,
        "peers_to_compare": [], "records_behind": 0, "conditional_writes": true, "max_key": 1, "max_value": 1,
        "rebalancing": false, "awaits_zones": false, "layout": "0", "ready": ready,
    });
    bulk(&ring.to_string())
}

#[test]
fn ring_wait_needs_readiness() {
    for (ready, expected_code, expected) in [(true, 0, "n1 is settled"), (false, 1, "; not ready")]
    {
        let address = mock_node(vec![("RING", idle_ring(ready))]);
        let (code, _, message) =
            orrery(&["ring", "--wait", "--timeout", "1ms", "--connect", &address]);
        assert_eq!(code, Some(expected_code), "{message}");
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn ring_timeout_implies_wait() {
    let address = mock_node(vec![("RING", idle_ring(false))]);
    assert_eq!(orrery(&["ring", "--connect", &address]).0, Some(0));

    let (code, _, message) = orrery(&["ring", "--timeout", "1ms", "--connect", &address]);
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("is not settled after 0.001 s (--timeout)"), "{message}");
}

#[test]
fn timeout_advice_names_only_what_the_command_line_can_do() {
    let plain = format!("-{}\r\n", Failure::Timeout);
    let conditional =
        "-TIMEOUT too few replicas responded in time; settle the outcome with GETEX\r\n";
    let address =
        mock_node(vec![("GET", plain.clone()), ("SET", plain), ("DEL", conditional.into())]);

    for (command, advice) in [
        (&["get", "k"][..], "nothing was read; retry"),
        (&["put", "k", "v"], "repeat `orrery put`"),
        (&["del", "k"], "repeat `orrery del`"),
        (&["del", "k", "--json"], "repeat `orrery del`"),
    ] {
        let (code, output, errors) = orrery(&[command, &["--connect", &address]].concat());
        let message = output + &errors;
        assert_eq!(code, Some(failure_code(command[0])), "{message}");
        assert!(message.contains("TIMEOUT too few replicas responded in time; "), "{message}");
        assert!(message.contains(advice), "{message}");
        for name in ["GETEX", "UNLINK", "SET", "MULTI"] {
            assert!(!message.contains(name), "{message}");
        }
    }
}
