//! `check` on a generated history of each workload, with and without each anomaly, in each format.

use serde_json::{Value, json};

use super::{
    command::Directory,
    history::{Format, Op, Outcome, generate},
};

/// Asserts that a history which ends in the calls of `tail` passes, and has `anomaly` once `flaw` has changed those. `arguments`
/// are the workload and its options.
#[track_caller]
fn assert_found(arguments: &str, anomaly: &str, tail: &[Value], flaw: impl Fn(&mut [Op])) {
    let workload = arguments.split(' ').next().unwrap();
    let directory = Directory::new();

    for (format, seed) in Format::ALL.into_iter().zip(u64::from(caller_line()) * 3..) {
        let check = |history: &[Op]| {
            directory.write("history", format.write(workload, history));
            directory.run(&format!("check history --json --workload {arguments}"))
        };

        let mut history = generate(workload, seed, tail);
        let verdict = check(&history).exits_with(0).json();
        assert_eq!(verdict["operations"], history.len(), "{format:?}");

        let start = history.len() - tail.len();
        flaw(&mut history[start..]);
        let verdict = check(&history).exits_with(1).json();
        assert_eq!(verdict["violation"]["property"], anomaly, "{format:?}: {verdict:#}");
    }
}

/// Gives each case its own seeds.
#[track_caller]
fn caller_line() -> u32 {
    std::panic::Location::caller().line()
}

fn op(name: &str) -> Value {
    json!({"op": name})
}

fn with_value(name: &str, value: u64) -> Value {
    json!({"op": name, "value": value})
}

fn final_read() -> Value {
    json!({"op": "read", "final": true})
}

#[test]
fn register_anomalies_are_found() {
    let tail = [with_value("write", 901), with_value("write", 902), op("read")];
    let check = |flaw: fn(&mut [Op])| assert_found("register", "linearizability", &tail, flaw);

    check(|ops| *ops[2].result() = json!(901));
    check(|ops| *ops[2].result() = json!(999));
    check(|ops| *ops[2].result() = json!(null));
    check(|ops| ops[1].outcome = Outcome::Failed);
}

#[test]
fn key_value_anomalies_are_found() {
    let tail = [
        json!({"op": "put", "key": "a", "value": 901}),
        json!({"op": "cas", "key": "a", "expected": 901, "value": 902}),
        json!({"op": "get", "key": "a"}),
        json!({"op": "cas", "key": "a", "expected": 901, "value": 903}),
    ];
    let check = |flaw: fn(&mut [Op])| assert_found("key-value", "linearizability", &tail, flaw);

    check(|ops| *ops[2].result() = json!(901));
    check(|ops| *ops[2].result() = json!(null));
    check(|ops| *ops[3].result() = json!(true));
}

#[test]
fn counter_anomalies_are_found() {
    let tail = [op("read"), op("increment"), op("read")];
    let check = |flaw: fn(&mut [Op])| assert_found("counter", "linearizability", &tail, flaw);

    check(|ops| *ops[2].result() = ops[0].result().clone());
    check(|ops| *ops[2].result() = json!(999));
}

#[test]
fn lock_with_two_holders_is_found() {
    // Each unknown release of the random part could admit one more holder in Jepsen's mutex, which has no owners.
    let tail = Vec::from_iter((901..910).map(|owner| json!({"op": "acquire", "owner": owner})));
    assert_found("lock", "linearizability", &tail, |ops| {
        for op in ops {
            *op.result() = json!(true);
        }
    });
}

#[test]
fn set_anomalies_are_found() {
    let tail = [
        with_value("add", 901),
        with_value("add", 902),
        with_value("remove", 901),
        op("read"),
        final_read(),
    ];

    assert_found("set", "invented element", &tail, |ops| ops[4].items().push(json!(999)));
    assert_found("set", "lost element", &tail, |ops| ops[4].items().retain(|it| it != 902));
    assert_found("set", "resurrected element", &tail, |ops| ops[4].items().push(json!(901)));
    assert_found("set --stale-reads false", "stale read", &tail, |ops| {
        ops[3].items().retain(|it| it != 902);
    });
}

#[test]
fn log_anomalies_are_found() {
    let tail = [with_value("append", 901), with_value("append", 902), op("read"), final_read()];
    let check = |anomaly, flaw: fn(&mut [Op])| assert_found("log", anomaly, &tail, flaw);

    check("invented entry", |ops| ops[3].items().push(json!([900, 999])));
    check("lost entry", |ops| ops[3].items().retain(|entry| entry[1] != 902));
    check("duplicate entry", |ops| ops[3].items().push(json!([900, 901])));
    check("inconsistent offset", |ops| *ops[1].result() = ops[0].result().clone());
    check("skipped entry", |ops| ops[2].items().retain(|entry| entry[1] != 901));
    check("reordered entries", |ops| ops[2].items().reverse());
}

/// Parses accesses such as `x+1 y`, which appends 1 to `x` and reads `y`. The random part uses neither key.
fn transaction(text: &str) -> Value {
    let access = |word: &str| {
        let key = if word.starts_with('x') { 10 } else { 11 };
        match word.split_once('+') {
            Some((_, value)) => {
                json!({"op": "append", "key": key, "value": value.parse::<u64>().unwrap()})
            }
            None => json!({"op": "read", "key": key}),
        }
    };
    json!({"op": "transaction", "accesses": Vec::from_iter(text.split(' ').map(access))})
}

#[track_caller]
fn assert_forbidden(level: &str, anomaly: &str, tail: &[&str], flaw: fn(&mut [Op])) {
    let tail = Vec::from_iter(tail.iter().copied().map(transaction));
    assert_found(&format!("transactions --isolation {level}"), anomaly, &tail, flaw);
}

#[test]
fn read_committed_anomalies_are_found() {
    let check =
        |anomaly, tail: &[&str], flaw| assert_forbidden("read-committed", anomaly, tail, flaw);

    check("unknown element", &["x"], |ops| *ops[0].result() = json!([[9]]));
    check("duplicate element", &["x+1", "x"], |ops| *ops[1].result() = json!([[1, 1]]));
    check("G0", &["x+1 y+1", "x+2 y+2", "x y"], |ops| ops[2].result()[1] = json!([2, 1]));
    check("G1a", &["x+1", "x"], |ops| ops[0].outcome = Outcome::Failed);
    check("G1b", &["x+1 x+2", "x"], |ops| *ops[1].result() = json!([[1]]));
    check("internal", &["x+1 x"], |ops| ops[0].result()[1] = json!([]));
    check("incompatible order", &["x+1", "x+2", "x+3", "x", "x"], |ops| {
        *ops[4].result() = json!([[1, 3]]);
    });
    check("G1c", &["x+1 y", "y+1 x"], |ops| {
        ops[0].result()[1] = json!([1]);
        ops[1].invoked = ops[0].invoked;
    });
}

#[test]
fn snapshot_isolation_and_serializability_anomalies_are_found() {
    let check =
        |anomaly, tail: &[&str], flaw| assert_forbidden("snapshot-isolation", anomaly, tail, flaw);

    check("lost update", &["x x+1", "x x+2"], |ops| ops[1].result()[0] = json!([]));
    check("G-single", &["x+1 y+1", "x y"], |ops| ops[1].result()[0] = json!([]));
    check("G-nonadjacent", &["x+1", "y+1", "x y", "x y"], |ops| {
        *ops[2].result() = json!([[1], []]);
        *ops[3].result() = json!([[], [1]]);
    });
    assert_forbidden("serializable", "G2-item", &["x y+1", "y x+1"], |ops| {
        ops[1].result()[0] = json!([]);
    });
}

#[test]
fn real_time_anomalies_are_found() {
    let check =
        |anomaly, tail: &[&str], flaw| assert_forbidden("strict-serializable", anomaly, tail, flaw);

    check("G0-realtime", &["x+1", "x+2", "x"], |ops| *ops[2].result() = json!([[2, 1]]));
    check("G1c-realtime", &["y", "x+1", "x y+1"], |ops| {
        *ops[0].result() = json!([[1]]);
        ops[2].invoked = ops[0].invoked;
    });
    check("G-single-realtime", &["x+1", "x"], |ops| *ops[1].result() = json!([[]]));
    check("G2-item-realtime", &["x+1", "y", "x y+1"], |ops| {
        ops[2].result()[0] = json!([]);
        ops[2].invoked = ops[0].invoked;
    });
}
