//! Handwritten histories of transactions, each checked at every level.

use harness::{
    Random, RecordedOperation,
    workload::{
        Access::{self, Append, Read},
        Isolation::{self, ReadCommitted, Serializable, SnapshotIsolation, StrictSerializable},
        OperationOf, Transaction, Transactions, Workload,
    },
};

use super::{MALFORMED, PASS, audit, failed, ok, sequential, unknown, verdict};

pub(super) const LEVELS: [Isolation; 4] =
    [ReadCommitted, SnapshotIsolation, Serializable, StrictSerializable];

type Operation = OperationOf<Transactions>;

fn commit(accesses: &[Access], lists: &[&[u64]]) -> Operation {
    ok(Transaction(accesses.to_vec()), lists.iter().map(|list| list.to_vec()).collect())
}

fn append(key: u32, element: u64) -> Operation {
    commit(&[Append(key, element)], &[])
}

fn read(key: u32, list: &[u64]) -> Operation {
    commit(&[Read(key)], &[list])
}

/// Asserts that `lowest` and all stricter levels report `name`, and that the others pass.
#[track_caller]
fn assert_forbidden(name: &str, lowest: Isolation, history: &[Operation]) {
    for level in LEVELS {
        let expected = if level >= lowest { name } else { PASS };
        assert_eq!(verdict(&Transactions::new(level), history), expected, "at {level:?}");
    }
}

#[track_caller]
fn assert_allowed(history: &[Operation]) {
    assert_forbidden(PASS, ReadCommitted, history);
}

#[test]
fn write_cycle_is_g0() {
    let history = [
        commit(&[Append(0, 1), Append(1, 1)], &[]),
        commit(&[Append(0, 2), Append(1, 2)], &[]),
        commit(&[Read(0), Read(1)], &[&[1, 2], &[2, 1]]),
    ];
    assert_forbidden("G0", ReadCommitted, &history);
}

#[test]
fn dirty_reads_are_g1a_and_g1b() {
    let aborted = failed(Transaction(vec![Append(0, 1)]));
    assert_forbidden("G1a", ReadCommitted, &[aborted, read(0, &[1]), append(0, 2), read(0, &[2])]);

    let writer = commit(&[Append(0, 1), Append(0, 2)], &[]);
    assert_forbidden("G1b", ReadCommitted, &[writer, read(0, &[1])]);
}

#[test]
fn circular_information_flow_is_g1c() {
    let history =
        [commit(&[Append(0, 1), Read(1)], &[&[2]]), commit(&[Append(1, 2), Read(0)], &[&[1]])];
    assert_forbidden("G1c", ReadCommitted, &history);
}

#[test]
fn impossible_lists_are_forbidden_at_every_level() {
    assert_forbidden("unknown element", ReadCommitted, &[append(1, 1), read(0, &[1])]);
    assert_forbidden("duplicate element", ReadCommitted, &[append(0, 1), read(0, &[1, 1])]);
    assert_forbidden("internal", ReadCommitted, &[commit(&[Append(0, 1), Read(0)], &[&[]])]);
    assert_forbidden("internal", ReadCommitted, &[commit(&[Read(0), Append(0, 1)], &[&[1]])]);

    let history = [append(0, 1), append(0, 2), read(0, &[1, 2]), read(0, &[2, 1])];
    assert_forbidden("incompatible order", ReadCommitted, &history);
}

#[test]
fn buffered_append_may_move_behind_a_concurrent_one_at_read_committed() {
    let history = [commit(&[Append(0, 1), Read(0)], &[&[1]]), append(0, 2), read(0, &[2, 1])];
    assert_forbidden("lost update", SnapshotIsolation, &history);
}

#[test]
fn overwritten_append_is_a_lost_update() {
    let update = |element| commit(&[Read(0), Append(0, element)], &[&[]]);
    assert_forbidden("lost update", SnapshotIsolation, &[update(1), update(2)]);

    let fork = [append(0, 1), append(0, 2), read(0, &[1]), read(0, &[2])];
    assert_forbidden("lost update", SnapshotIsolation, &fork);

    let never_read = sequential([
        commit(&[Append(0, 1), Append(1, 1)], &[]),
        append(0, 2),
        audit(commit(&[Read(0), Read(1)], &[&[2], &[1]])),
    ]);
    assert_forbidden("lost update", SnapshotIsolation, &never_read);
}

#[test]
fn read_skew_and_fuzzy_read_are_g_single() {
    let writer = commit(&[Append(0, 1), Append(1, 1)], &[]);
    let skewed = commit(&[Read(0), Read(1)], &[&[], &[1]]);
    assert_forbidden("G-single", SnapshotIsolation, &[writer, skewed]);

    let fuzzy = commit(&[Read(0), Read(0)], &[&[], &[1]]);
    assert_forbidden("G-single", SnapshotIsolation, &[append(0, 1), fuzzy]);
}

#[test]
fn long_fork_is_g_nonadjacent() {
    let history = [
        append(0, 1),
        append(1, 2),
        commit(&[Read(0), Read(1)], &[&[1], &[]]),
        commit(&[Read(0), Read(1)], &[&[], &[2]]),
    ];
    assert_forbidden("G-nonadjacent", SnapshotIsolation, &history);
}

#[test]
fn write_skew_is_g2_item_with_a_reason_for_each_edge() {
    let history =
        [commit(&[Read(0), Append(1, 7)], &[&[]]), commit(&[Read(1), Append(0, 8)], &[&[]])];
    assert_forbidden("G2-item", Serializable, &history);

    let anomaly = Transactions::new(Serializable).check_history(&history).unwrap_err();
    let kinds: Vec<_> = anomaly.cycle.iter().map(|edge| edge.kind).collect();
    assert_eq!(kinds, ["rw", "rw"]);
    assert_eq!(
        anomaly.explanation,
        "each of these transactions must precede the next:\n\
         op 0 read key 0 without 8, which op 1 appended\n\
         op 1 read key 1 without 7, which op 0 appended"
    );
}

#[test]
fn real_time_cycles_are_forbidden_only_if_strict() {
    let reordered = sequential([append(0, 1), append(0, 2), read(0, &[2, 1])]);
    assert_forbidden("G0-realtime", StrictSerializable, &reordered);

    let prescient = sequential([read(0, &[1]), append(0, 1)]);
    assert_forbidden("G1c-realtime", StrictSerializable, &prescient);

    let stale = sequential([append(0, 1), append(1, 2), read(0, &[])]);
    assert_forbidden("G-single-realtime", StrictSerializable, &stale);

    let mut skewed = sequential([append(0, 1), read(1, &[])]);
    skewed
        .push(RecordedOperation { returned: Some(9), ..commit(&[Read(0), Append(1, 2)], &[&[]]) });
    assert_forbidden("G2-item-realtime", StrictSerializable, &skewed);
}

#[test]
fn unknown_transaction_commits_late_or_never_but_atomically() {
    let writer = || unknown(Transaction(vec![Append(0, 1), Append(1, 1)]));
    assert_allowed(&sequential([writer(), read(0, &[])]));
    assert_allowed(&sequential([writer(), read(0, &[]), read(0, &[1])]));

    let fractured = commit(&[Read(0), Read(1)], &[&[1], &[]]);
    assert_forbidden("G-single", SnapshotIsolation, &[writer(), fractured]);
}

#[test]
fn malformed_transactions_are_rejected() {
    assert_allowed(&[]);
    for history in [
        vec![commit(&[Read(0)], &[])],
        vec![append(0, 1), append(0, 1)],
        vec![RecordedOperation { invoked: 5, ..append(0, 1) }],
        vec![RecordedOperation { returned: None, ..append(0, 1) }],
    ] {
        assert_forbidden(MALFORMED, ReadCommitted, &history);
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn long_cycle_does_not_overflow_the_stack() {
    let length = 30_000;
    let link = |key| commit(&[Read(key), Append((key + 1) % length, 1)], &[&[1]]);
    let history: Vec<_> = (0..length).map(link).collect();

    let anomaly = Transactions::new(ReadCommitted).check_history(&history).unwrap_err();
    assert_eq!(anomaly.name, "G1c");
    assert_eq!(anomaly.cycle.len(), history.len());
}

#[test]
fn generated_transactions_pass_on_a_serial_store() {
    let workload = Transactions::new(StrictSerializable).keys(2);
    let mut random = Random::new(1, "requests");
    let mut requests: Vec<_> =
        (1..200).map(|unique| workload.next_request(&mut random, unique)).collect();
    requests.extend(workload.final_requests());

    let mut store = [Vec::new(), Vec::new()];
    let mut history = Vec::new();
    for request in requests {
        let mut lists = Vec::new();
        for &access in &request.0 {
            match access {
                Append(key, element) => store[key as usize].push(element),
                Read(key) => lists.push(store[key as usize].clone()),
            }
        }
        history.push(ok(request, lists));
    }
    assert_allowed(&sequential(history));
}
