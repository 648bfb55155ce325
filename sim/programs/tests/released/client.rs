//! Each operation of release 7922b694: its action in a saved scenario, its line to a client program, and the reply.

use serde_json::Value;

use crate::front::command::{Directory, can_run};

/// The keys of the workload follow it.
const TEST: &str = r#"
[[role]]
name = "idle"
command = ["sh", "-c", "echo ready; exec sleep 1000"]
ready.log = "ready"

[client]
count = 1
program = { command = ["sh", "client.sh"], files = ["client.sh", "replies"] }

[workload]
warm_up = "200ms"
"#;

/// Records the requests, and sends the prepared replies. The last one also answers the final reads.
const CLIENT: &str = r#"
while read -r request; do
    echo "$request" >> requests
    read -r next <&3 && reply=$next
    echo "$reply"
done 3< replies
"#;

const SCENARIO: &str = r#"(
    version: 1,
    seed: 0,
    cluster: (
        nodes: 2,
        roles: [(name: "idle", nodes: 1, spares: 0), (name: "client", nodes: 1, spares: 0)],
        warm_up_ms: 200,
        revision: 1,
        sync_us: (100, 100),
        client_timeout_us: 1000000,
    ),
    network: (usual: (latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0), links: []),
    operations: [OPERATIONS],
    faults: [],
    heal_at_ms: 5000,
    converge_within_ms: 11000,
)"#;

/// Replays a transcript, whose lines are `action | request | reply`, and asserts its requests and its exit code.
#[track_caller]
fn assert_replays(workload: &str, transcript: &str, code: i32) {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let column = |index| {
        transcript.trim().lines().map(move |line| line.split('|').nth(index).unwrap().trim())
    };
    let operation = |action| format!("(client: 0, after_us: 300000, node: 2, action: {action}),");
    let operations: String = column(0).map(operation).collect();

    let directory = Directory::new();
    directory.write("test.toml", format!("{TEST}{workload}"));
    directory.write("client.sh", CLIENT);
    directory.write("replies", Vec::from_iter(column(2)).join("\n") + "\n");
    directory.write("scenario.ron", SCENARIO.replace("OPERATIONS", &operations));
    directory.run("replay test.toml scenario.ron --files disks").exits_with(code);

    let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap();
    let expected = Vec::from_iter(column(1).map(parse));
    let requests = directory.read("disks/client/requests");
    assert_eq!(Vec::from_iter(requests.lines().take(expected.len()).map(parse)), expected);
}

#[test]
fn outcome_of_a_write_determines_what_a_read_may_return() {
    let transcript = r#"
        Write(7) | {"op": "write", "value": 7} | OUTCOME
        Read     | {"op": "read"}              | {"ok": VALUE}
    "#;
    for (outcome, code_if_applied, code_if_lost) in [
        (r#"{"ok": null}"#, 0, 1),
        (r#"{"failed": "not the leader"}"#, 1, 0),
        (r#"{"unknown": "timeout"}"#, 0, 0),
        (r#"{"any other": "object"}"#, 0, 0),
    ] {
        let transcript = transcript.replace("OUTCOME", outcome);
        assert_replays("name = 'register'", &transcript.replace("VALUE", "7"), code_if_applied);
        assert_replays("name = 'register'", &transcript.replace("VALUE", "null"), code_if_lost);
    }
}

#[test]
fn key_value_keeps_its_operations() {
    let transcript = r#"
        Cas("k", None, 1)    | {"op": "create", "key": "k", "value": 1}             | {"ok": true}
        Cas("k", Some(9), 2) | {"op": "cas", "key": "k", "expected": 9, "value": 2} | {"ok": false}
        Put("k", 3)          | {"op": "put", "key": "k", "value": 3}                | {"ok": null}
        Get("k")             | {"op": "get", "key": "k"}                            | {"ok": "3"}
        Get("a")             | {"op": "get", "key": "a"}                            | {"ok": ""}
        Get("b")             | {"op": "get", "key": "b"}                            | {"ok": null}
    "#;
    assert_replays("name = 'key-value'\nconditional_writes = true", transcript, 0);
}

#[test]
fn counter_keeps_its_operations() {
    let transcript = r#"
        Increment | {"op": "increment"} | {"ok": 1}
        Read      | {"op": "read"}      | {"ok": 1}
    "#;
    assert_replays("name = 'counter'", transcript, 0);
}

#[test]
fn lock_keeps_its_operations() {
    let transcript = r#"
        Acquire(1) | {"op": "acquire", "owner": 1} | {"ok": "OK"}
        Acquire(2) | {"op": "acquire", "owner": 2} | {"ok": null}
        Holder     | {"op": "holder"}              | {"ok": 1}
        Release(2) | {"op": "release", "owner": 2} | {"ok": 0}
        Release(1) | {"op": "release", "owner": 1} | {"ok": 1}
        Holder     | {"op": "holder"}              | {"ok": null}
    "#;
    assert_replays("name = 'lock'", transcript, 0);
}

#[test]
fn set_keeps_its_operations() {
    let transcript = r#"
        Add(1)    | {"op": "add", "value": 1}    | {"ok": null}
        Add(2)    | {"op": "add", "value": 2}    | {"ok": null}
        Remove(1) | {"op": "remove", "value": 1} | {"ok": true}
        Read      | {"op": "read"}               | {"ok": [2]}
    "#;
    assert_replays("name = 'set'\nremoves = true\nstale_reads = false", transcript, 0);
}

#[test]
fn log_keeps_its_operations() {
    let transcript = r#"
        Append(7) | {"op": "append", "value": 7} | {"ok": 1}
        Read      | {"op": "read"}               | {"ok": [[1, 7], [2, 7]]}
        Read      | {"op": "read"}               | {"ok": [7, 7]}
    "#;
    assert_replays("name = 'log'\nduplicates = true", transcript, 0);
    assert_replays("name = 'log'", transcript, 1);
}

#[test]
fn transactions_keep_their_operations() {
    let transcript = r#"
        ([Append(0, 7)]) | {"op": "transaction", "accesses": [{"op": "append", "key": 0, "value": 7}]} | {"ok": [null]}
        ([Read(0)])      | {"op": "transaction", "accesses": [{"op": "read", "key": 0}]}               | {"ok": [[7]]}
    "#;
    for level in ["read-committed", "snapshot-isolation", "serializable", "strict-serializable"] {
        let workload = format!("name = 'transactions'\nkeys = 1\nisolation = '{level}'");
        assert_replays(&workload, transcript, 0);
    }
}
