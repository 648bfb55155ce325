//! Property checkers, tested on small handwritten histories: each detects its violations and accepts legal behavior.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
};

use kv::{
    core::{
        quorum::Level,
        record::{Record, Version},
        ring::Ring,
        time::{Micros, Timestamp},
        types::{Key, NodeId, Value},
    },
    node::config::NodeConfig,
};
use sim::{
    properties::{
        Property, clock_causality,
        consistency::{
            linearizability, monotonic_reads, one_all_overlap, quorum_visibility,
            session_guarantees, write_order,
        },
        convergence,
        durability::{self, AllCrashed},
        evidence::Evidence,
        indeterminate_writes, no_delayed_writes,
        no_resurrection::Collected,
        read_validity, unique_versions,
    },
    scenario::Action,
    system::{Answer, Done, Outcome},
    text::versions::true_time,
};
use sim_engine::{
    Violation,
    low_level::{
        property::Property as _,
        run::clients::AUDITOR,
        tally::{Tally, Topic},
    },
};
use strum::VariantArray as _;

fn version(time: u64) -> Version {
    Version { timestamp: Timestamp(time), node: NodeId(1) }
}

fn done(action: Action, from: u64, upto: u64, outcome: Outcome) -> Done {
    Done {
        client: 0,
        node: 1,
        action,
        invoked: from,
        invoked_us: from,
        returned: Some(upto),
        returned_us: Some(upto),
        outcome,
    }
}

/// Builds a put of `v{time}` that was assigned version `time`.
fn put(level: Level, time: u64, from: u64, upto: u64) -> Done {
    let action = Action::Put("k".into(), format!("v{time}"), level);
    done(action, from, upto, Outcome::Ok(Answer::Written(version(time))))
}

/// Builds a get that returned the put with version `time`, or nothing if `time` is 0.
fn get(level: Level, time: u64, from: u64, upto: u64) -> Done {
    let value = Some(Value::trusted(&format!("v{time}")));
    let record = (time > 0).then(|| Record { version: version(time), value });
    done(Action::Get("k".into(), level), from, upto, Outcome::Ok(Answer::Found(record)))
}

fn with_outcome(mut done: Done, outcome: Outcome) -> Done {
    done.outcome = outcome;
    done
}

use Level::{All, Linearizable, One, Quorum, Session};

#[test]
fn p0_rejects_unwritten_failed_and_future_values() {
    let violated = |history: &[Done]| read_validity::check(history, &mut Tally::default()).is_err();
    assert!(!violated(&[put(Quorum, 1, 1, 2), get(One, 1, 3, 4), get(One, 0, 5, 6)]));
    assert!(violated(&[get(One, 1, 3, 4)]), "the value was never written");
    assert!(
        violated(&[put(Quorum, 1, 5, 6), get(One, 1, 3, 4)]),
        "the value was read before it was written"
    );
    let failed = with_outcome(put(Quorum, 1, 1, 2), Outcome::Failed("busy"));
    assert!(violated(&[failed, get(One, 1, 3, 4)]), "the value's write failed");
    let unknown = with_outcome(put(Quorum, 1, 1, 2), Outcome::Unknown("timeout"));
    assert!(!violated(&[unknown, get(One, 1, 3, 4)]), "a write that timed out may surface");
}

#[test]
fn p3_rejects_quorum_read_missing_completed_write() {
    let violated = |history: &[Done]| quorum_visibility::check(&history.into()).is_err();
    assert!(violated(&[put(Quorum, 2, 1, 2), get(Quorum, 1, 3, 4)]));
    assert!(violated(&[put(All, 2, 1, 2), get(Quorum, 0, 3, 4)]));
    assert!(
        !violated(&[put(Quorum, 2, 1, 5), get(Quorum, 1, 3, 4)]),
        "the operations are concurrent"
    );
    assert!(
        !violated(&[put(One, 2, 1, 2), get(Quorum, 1, 3, 4)]),
        "a write at ONE has no such guarantee"
    );
    assert!(!violated(&[put(Quorum, 2, 1, 2), get(One, 1, 3, 4)]), "a read at ONE may be stale");
    assert!(!violated(&[put(Quorum, 1, 1, 2), get(Quorum, 7, 3, 4)]), "a newer version is allowed");
}

#[test]
fn p4_rejects_non_monotonic_quorum_reads() {
    let violated = |history: &[Done]| monotonic_reads::check(&history.into()).is_err();
    assert!(violated(&[get(Quorum, 2, 1, 2), get(Quorum, 1, 3, 4)]));
    assert!(violated(&[get(All, 2, 1, 2), get(Quorum, 0, 3, 4)]));
    assert!(
        !violated(&[get(Quorum, 2, 1, 4), get(Quorum, 1, 2, 3)]),
        "the operations are concurrent"
    );
    assert!(!violated(&[get(One, 2, 1, 2), get(Quorum, 1, 3, 4)]));
}

#[test]
fn p6_rejects_later_quorum_write_with_lower_version() {
    let violated = |history: &[Done]| write_order::check(&history.into()).is_err();
    assert!(violated(&[put(Quorum, 2, 1, 2), put(Quorum, 1, 3, 4)]));
    assert!(violated(&[put(All, 2, 1, 2), put(Linearizable, 1, 3, 4)]));
    assert!(
        violated(&[put(Quorum, 2, 1, 2), put(Quorum, 2, 3, 4)]),
        "versions must increase strictly"
    );
    let between = [put(Quorum, 3, 1, 2), put(Quorum, 4, 3, 9), put(Quorum, 2, 5, 6)];
    assert!(violated(&between), "a concurrent write does not hide the violation");
    assert!(!violated(&[put(Quorum, 1, 1, 2), put(Quorum, 2, 3, 4)]));
    assert!(
        !violated(&[put(Quorum, 2, 1, 3), put(Quorum, 1, 2, 4)]),
        "the operations are concurrent"
    );
    assert!(!violated(&[put(One, 2, 1, 2), put(Quorum, 1, 3, 4)]), "ONE promises no order");
    assert!(!violated(&[put(Quorum, 2, 1, 2), put(Session, 1, 3, 4)]), "SESSION promises no order");
    assert!(
        !violated(&[put(Quorum, 2, 1, 2), unknown(put(Quorum, 1, 3, 4))]),
        "the later write is indeterminate"
    );
    assert!(!violated(&[unknown(put(Quorum, 2, 1, 2)), put(Quorum, 1, 3, 4)]));
    assert!(!violated(&[put(Quorum, 2, 1, 2), get(Quorum, 1, 3, 4)]), "P3 checks reads");
}

#[test]
fn p8_requires_one_all_overlap_on_stable_ring() {
    let violated =
        |history: &[Done], rings| one_all_overlap::check(&history.into(), rings).is_err();
    let all_then_one = [put(All, 2, 1, 2), get(One, 1, 3, 4)];
    let one_then_all = [put(One, 2, 1, 2), get(All, 1, 3, 4)];
    assert!(violated(&all_then_one, false));
    assert!(violated(&one_then_all, false));
    assert!(!violated(&all_then_one, true));
    assert!(!violated(&[put(Quorum, 2, 1, 2), get(One, 1, 3, 4)], false));
}

#[test]
fn p9_rejects_reused_versions_and_counts_allowed_anomalies() {
    let mut tally = Tally::default();
    let other = Record { version: version(1), value: Some(Value::trusted("other")) };
    let torn = with_outcome(get(One, 1, 3, 4), Outcome::Ok(Answer::Found(Some(other))));
    assert!(unique_versions::check(&vec![put(One, 1, 1, 2), torn].into(), &mut tally).is_err());
    assert!(
        unique_versions::check(&vec![put(One, 2, 1, 2), get(One, 1, 3, 4)].into(), &mut tally)
            .is_ok()
    );
    assert_eq!(tally.count(Topic::Event, "stale read at one"), 1);
    assert!(
        unique_versions::check(&vec![put(One, 2, 1, 2), put(One, 1, 3, 4)].into(), &mut tally)
            .is_ok()
    );
    assert_eq!(tally.count(Topic::Event, "lost update between coordinators"), 1);
}

#[test]
fn p14_rejects_version_older_than_coordinator_returned() {
    let violated =
        |history: &[Done]| clock_causality::check(&history.into(), &BTreeMap::new()).is_err();
    assert!(violated(&[get(One, 2, 1, 2), put(One, 1, 3, 4)]));
    assert!(!violated(&[get(One, 2, 1, 2), put(One, 3, 3, 4)]));
    let mut elsewhere = put(One, 1, 3, 4);
    elsewhere.node = 2;
    assert!(
        !violated(&[get(One, 2, 1, 2), elsewhere]),
        "the other coordinator did not see the read"
    );
    // The key was deleted elsewhere and its tombstone purged while the read was in flight.
    let reported = BTreeMap::from([(0, None)]);
    assert!(
        clock_causality::check(&vec![get(One, 2, 1, 2), put(One, 1, 3, 4)].into(), &reported)
            .is_ok()
    );
}

#[test]
fn p7_rejects_stale_session_read() {
    let violated = |history: &[Done]| session_guarantees::check(&history.into()).is_err();
    let as_client = |client, done: Done| Done { client, ..done };
    let newer = [put(One, 2, 1, 2), get(Session, 2, 3, 4), get(Session, 3, 5, 6)];
    assert!(!violated(&newer));
    assert!(violated(&[put(One, 2, 1, 2), get(Session, 1, 3, 4)]), "read your writes");
    assert!(violated(&[get(One, 2, 1, 2), get(Session, 0, 3, 4)]), "monotonic reads");
    assert!(
        !violated(&[put(One, 2, 1, 2), as_client(1, get(Session, 0, 3, 4))]),
        "the write is from another session"
    );
    assert!(!violated(&[put(One, 2, 1, 2), get(One, 0, 3, 4)]), "ONE promises nothing");

    // Each auditor request is a separate session.
    assert!(!violated(&[
        as_client(AUDITOR, put(One, 2, 1, 2)),
        as_client(AUDITOR, get(Session, 1, 3, 4))
    ]));
}

/// Builds a put at LINEARIZABLE. `lget` and `ldelete` use that level too.
fn lput(time: u64, from: u64, upto: u64) -> Done {
    put(Linearizable, time, from, upto)
}

fn lget(time: u64, from: u64, upto: u64) -> Done {
    get(Linearizable, time, from, upto)
}

fn ldelete(from: u64, upto: u64, outcome: Outcome) -> Done {
    done(Action::Delete("k".into(), Linearizable), from, upto, outcome)
}

/// Builds a get that returned the tombstone with version `time`.
fn found_tombstone(time: u64, from: u64, upto: u64) -> Done {
    let tombstone = Record { version: version(time), value: None };
    with_outcome(lget(time, from, upto), Outcome::Ok(Answer::Found(Some(tombstone))))
}

fn unknown(done: Done) -> Done {
    with_outcome(done, Outcome::Unknown("timeout"))
}

fn p13_violation(history: &[Done]) -> Option<Violation> {
    linearizability::check(&history.into(), &mut Tally::default()).err()
}

fn p13_violated(history: &[Done]) -> bool {
    p13_violation(history).is_some()
}

#[test]
fn p13_rejects_versions_against_real_time_order() {
    assert!(!p13_violated(&[lget(0, 1, 2), lput(1, 3, 4), lget(1, 5, 6), lput(2, 7, 8)]));
    assert!(p13_violated(&[lput(2, 1, 2), lput(1, 3, 4)]), "a write after a write");
    assert!(p13_violated(&[lput(2, 1, 2), lget(1, 3, 4), lput(1, 5, 6)]), "a read after a write");
    assert!(p13_violated(&[lput(1, 1, 2), lget(0, 3, 4)]), "an empty read after a write");
    let read_then_written = [lput(2, 1, 9), lget(2, 2, 3), lput(1, 4, 5)];
    assert!(p13_violated(&read_then_written), "a write after a read");
    let regressing = [lput(1, 1, 2), lput(2, 3, 9), lget(2, 4, 5), lget(1, 6, 7)];
    assert!(p13_violated(&regressing), "a read after a newer read");
}

#[test]
fn p13_accepts_concurrent_operations_in_either_order() {
    assert!(!p13_violated(&[lput(2, 1, 3), lput(1, 2, 4)]));
    assert!(!p13_violated(&[lput(2, 1, 4), lget(0, 2, 3)]));
    assert!(!p13_violated(&[lput(2, 1, 4), lget(2, 2, 3), lget(2, 5, 6)]));
    assert!(!p13_violated(&[lput(1, 1, 2), lput(2, 3, 8), lget(1, 4, 6), lget(2, 5, 7)]));
}

#[test]
fn p13_rejects_versions_without_a_write() {
    assert!(p13_violated(&[lget(1, 1, 2)]), "the value was never written");
    assert!(
        p13_violated(&[lget(1, 1, 2), lput(1, 3, 4)]),
        "the value was read before it was written"
    );
    assert!(p13_violated(&[lput(1, 1, 3), lput(1, 2, 4)]), "two writes of one version");
    let other = Record { version: version(1), value: Some(Value::trusted("other")) };
    let torn = with_outcome(lget(1, 3, 4), Outcome::Ok(Answer::Found(Some(other))));
    assert!(p13_violated(&[lput(1, 1, 2), torn]), "one version with two values");
    let failed = with_outcome(lput(1, 1, 2), Outcome::Failed("unavailable"));
    assert!(!p13_violated(&[failed.clone(), lget(0, 3, 4)]));
    assert!(p13_violated(&[failed, lget(1, 3, 4)]), "a write that failed did not happen");
}

#[test]
fn p13_lets_indeterminate_writes_apply_late_or_never() {
    let write = unknown(lput(2, 3, 4));
    assert!(!p13_violated(&[write.clone(), lget(0, 5, 6)]), "the write never applies");
    assert!(
        !p13_violated(&[write.clone(), lget(0, 5, 6), lget(2, 7, 8)]),
        "the write applies late"
    );
    assert!(
        p13_violated(&[lget(2, 1, 2), write.clone()]),
        "the write applies before its invocation"
    );
    assert!(
        p13_violated(&[write.clone(), lget(2, 5, 6), lget(0, 7, 8)]),
        "an observed write must persist"
    );
    assert!(!p13_violated(&[lput(1, 1, 2), write.clone(), lget(2, 5, 6)]));
    assert!(
        p13_violated(&[lput(3, 1, 2), write.clone(), lget(2, 5, 6)]),
        "older than a completed write"
    );
    assert!(p13_violated(&[lput(3, 1, 2), write.clone(), lput(4, 1, 9), lget(2, 5, 6)]));
    let mut elsewhere = write;
    elsewhere.node = 2;
    assert!(p13_violated(&[elsewhere, lget(2, 5, 6)]), "a version names its coordinator");
    let read_again = with_outcome(lget(2, 7, 8), found_outcome("v2", 5));
    assert!(
        p13_violated(&[unknown(lput(2, 3, 4)), lget(2, 5, 6), read_again]),
        "a write has only one version"
    );
}

fn found_outcome(value: &str, time: u64) -> Outcome {
    let value = Some(Value::trusted(value));
    Outcome::Ok(Answer::Found(Some(Record { version: version(time), value })))
}

#[test]
fn p1_rejects_audit_older_than_acknowledged_write() {
    let unknown = with_outcome(put(All, 7, 5, 6), Outcome::Unknown("timeout"));
    let written = [put(One, 1, 1, 2), put(One, 3, 3, 4), unknown];
    let audit_passes = |time| {
        let history = [&written[..], &[get(Quorum, time, 9, 10)]].concat();
        convergence::check_audit(&history.into(), written.len()).is_ok()
    };
    assert!(audit_passes(3));
    assert!(audit_passes(7));
    assert!(!audit_passes(1));
    assert!(!audit_passes(0));
}

#[test]
fn p13_requires_a_distinct_delete_per_tombstone() {
    let ok = ldelete(1, 2, Outcome::Ok(Answer::Written(version(1))));
    assert!(!p13_violated(&[ok.clone(), found_tombstone(1, 3, 4)]));
    assert!(p13_violated(&[ok, found_tombstone(2, 3, 4)]));
    let deleted = |from| ldelete(from, from + 1, Outcome::Unknown("timeout"));
    let reads = [found_tombstone(1, 7, 8), found_tombstone(2, 15, 16)];
    let [one, two] = reads.clone();
    assert!(!p13_violated(&[deleted(1), deleted(3), one.clone(), two.clone()]));
    assert!(p13_violated(&[deleted(1), one.clone(), two.clone()]), "one deletion, two versions");
    let late = deleted(9);
    assert!(!p13_violated(&[deleted(1), late.clone(), one.clone(), two.clone()]));
    assert!(
        p13_violated(&[late, deleted(11), one, two]),
        "both deletes began after the first read"
    );
}

/// Returns whether P13 is violated, given that the tombstone of version 2 was purged at time 10.
fn p13_violated_after_purge(history: &[Done]) -> bool {
    let mut collected = Collected::default();
    collected.note(10, &Key::trusted("k"), version(2));
    p13_violated(&history.iter().map(|done| collected.as_found(done)).collect::<Vec<_>>())
}

#[test]
fn p13_accepts_an_empty_read_after_its_tombstone_was_purged() {
    let deleted = ldelete(3, 4, Outcome::Ok(Answer::Written(version(2))));
    for delete in [deleted.clone(), unknown(deleted)] {
        let history = [lput(1, 1, 2), delete, lget(0, 11, 12), lput(3, 13, 14), lget(3, 15, 16)];
        assert!(p13_violated(&history), "an unresolved read counts as the first state");
        assert!(!p13_violated_after_purge(&history));
    }
}

#[test]
fn p13_still_finds_violations_around_a_purged_tombstone() {
    let deleted = ldelete(3, 4, Outcome::Ok(Answer::Written(version(2))));
    let violated = |delete: &Done, rest: &[Done]| {
        p13_violated_after_purge(&[&[lput(1, 1, 2), delete.clone()], rest].concat())
    };
    assert!(violated(&deleted, &[lget(0, 5, 6)]), "the tombstone was not purged yet");
    assert!(violated(&deleted, &[lput(3, 11, 12), lget(0, 13, 14)]), "a later put is lost");
    let empty = lget(0, 11, 12);
    let old = lget(1, 13, 14);
    assert!(
        violated(&unknown(deleted.clone()), &[empty.clone(), old]),
        "the value was resurrected"
    );
    let failed = with_outcome(deleted, Outcome::Failed("busy"));
    assert!(violated(&failed, &[empty]), "no delete explains the tombstone");
}

#[test]
fn p13_ignores_keys_and_reads_at_other_levels() {
    let reordered = [lput(2, 1, 2), lput(1, 3, 4)];
    assert!(p13_violated(&reordered));
    assert!(
        !p13_violated(&[reordered.as_slice(), &[put(Quorum, 5, 5, 6)]].concat()),
        "the key is written at mixed levels"
    );
    let unknown_one = unknown(put(One, 5, 5, 6));
    assert!(
        !p13_violated(&[reordered.as_slice(), &[unknown_one]].concat()),
        "the write at ONE may have applied"
    );
    let failed = with_outcome(put(One, 5, 5, 6), Outcome::Failed("busy"));
    assert!(
        p13_violated(&[reordered.as_slice(), &[failed]].concat()),
        "nothing was written at ONE"
    );
    assert!(!p13_violated(&[lput(1, 1, 2), get(Quorum, 0, 3, 4)]), "P3 checks reads at QUORUM");
}

#[test]
fn p13_reports_conflicting_operations_and_their_writes() {
    let history = [lput(1, 1, 2), lput(2, 3, 9), lget(2, 4, 5), lget(1, 6, 7)];
    let violation = p13_violation(&history).unwrap();
    assert_eq!(violation.operations, [0, 1, 2, 3]);
    assert_eq!(violation.key.as_deref(), Some("k"));
    assert!(violation.what.contains("op 2 completed with "), "{violation}");
    assert!(violation.what.contains("; op 3 started later"), "{violation}");
}

#[test]
fn p13_counts_contention_and_unknown_writes_that_were_read() {
    let counted = |history: &[Done]| {
        let mut tally = Tally::default();
        linearizability::check(&history.into(), &mut tally).unwrap();
        let count_of = |name| tally.count(Topic::Event, name);
        (count_of("linearizable key contended"), count_of("unknown linearizable write read later"))
    };
    assert_eq!(counted(&[lput(1, 1, 2), lput(2, 3, 4)]), (0, 0));
    assert_eq!(counted(&[lput(1, 1, 3), lput(2, 2, 4)]), (1, 0));
    assert_eq!(counted(&[unknown(lput(1, 1, 3)), lget(0, 4, 5)]), (0, 0));
    assert_eq!(counted(&[unknown(lput(1, 1, 3)), lget(1, 4, 5)]), (0, 1));
}

/// Returns whether P16 is violated when the given writes are invoked at the given times (ms) and the last one takes
/// effect with a version at `ms`. The pause threshold is 100 ms, the request timeout 150 ms, and the maximum clock skew
/// 50 ms.
fn is_late(invocations: &[(Action, u64)], ms: u64) -> bool {
    let config = NodeConfig {
        pause_after: Micros::from_millis(100),
        request_timeout: Micros::from_millis(150),
        max_clock_drift: Micros::from_millis(50),
        ..NodeConfig::default()
    };
    // The client received no reply.
    let unanswered = |(action, ms): &(Action, u64)| {
        done(action.clone(), ms * 1_000, ms * 1_000 + 1, Outcome::Unknown("no answer"))
    };
    let history: Vec<Done> = invocations.iter().map(unanswered).collect();
    let version = Version { timestamp: true_time(ms * 1_000), node: NodeId(1) };
    let value = match &invocations.last().unwrap().0 {
        Action::Put(_, value, _) => Some(Value::trusted(value)),
        _ => None,
    };
    let written = BTreeMap::from([((Key::trusted("k"), version), value)]);
    no_delayed_writes::check(&history, &written, &config).is_err()
}

#[test]
fn p16_rejects_delayed_writes() {
    let put = |value: &str, level| Action::Put("k".into(), value.into(), level);
    let delete = || Action::Delete("k".into(), Quorum);
    assert!(
        !is_late(&[(put("v", One), 1_000)], 1_150),
        "within the pause threshold plus clock skew"
    );
    assert!(is_late(&[(put("v", One), 1_000)], 1_151));
    for level in [Quorum, All, Linearizable] {
        assert!(
            !is_late(&[(put("v", level), 1_000)], 1_650),
            "also allows two timeouts with late timers"
        );
        assert!(is_late(&[(put("v", level), 1_000)], 1_651));
    }
    assert!(is_late(&[(put("w", Quorum), 2_000), (put("v", Quorum), 1_000)], 2_000));
    assert!(is_late(&[(delete(), 1_000)], 2_000));
    assert!(
        !is_late(&[(delete(), 2_000), (delete(), 1_000)], 2_000),
        "the tombstone may be from the later delete"
    );
    assert!(!is_late(&[(put("v", Quorum), 1_000)], 10), "P16 ignores early versions");
}

/// Builds the evidence for one node at R = 1, or three at R = 3. `final_versions` holds each node's version of "k", or
/// `None` if the key is absent.
fn evidence(history: &[Done], final_versions: &[Option<u64>]) -> Evidence {
    let addresses: Vec<String> =
        (1..=final_versions.len()).map(|node| format!("node{node}:1")).collect();
    let ring = Arc::new(Ring::form(&addresses, final_versions.len(), 256).unwrap());
    let record = |time: u64| Record {
        version: version(time),
        value: Some(Value::trusted(&format!("v{time}"))),
    };
    let holds =
        |end: &Option<u64>| end.iter().map(|time| (Key::trusted("k"), record(*time))).collect();
    Evidence {
        history: history.into(),
        told: BTreeMap::new(),
        config: NodeConfig::default(),
        ring_changes: false,
        ring,
        held: (1..).map(NodeId).zip(final_versions.iter().map(holds)).collect(),
        disks_lost: BTreeMap::new(),
        least_owners: final_versions.len(),
        collected: BTreeMap::new(),
        all_crashed: Vec::new(),
        written: BTreeMap::new(),
    }
}

#[test]
fn p1_rejects_divergent_owners_and_lost_writes() {
    let violated =
        |evidence: &Evidence| convergence::check(evidence, &mut Tally::default()).is_err();
    let written = [put(Quorum, 2, 1, 2)];
    assert!(!violated(&evidence(&written, &[Some(2), Some(2), Some(2)])));
    assert!(
        !violated(&evidence(&written, &[Some(3), Some(3), Some(3)])),
        "a newer version is allowed"
    );
    assert!(violated(&evidence(&written, &[Some(2), Some(1), Some(2)])), "owners differ");
    assert!(violated(&evidence(&written, &[Some(2), None, Some(2)])), "one owner lacks the write");
    assert!(
        violated(&evidence(&written, &[Some(1), Some(1), Some(1)])),
        "every owner has an older version"
    );
    assert!(violated(&evidence(&written, &[None, None, None])), "no owner has the key");
    let unknown_only = [unknown(put(Quorum, 2, 1, 2))];
    assert!(
        !violated(&evidence(&unknown_only, &[None, None, None])),
        "the write may not have applied"
    );
    // Two of the three disks that held the write were lost.
    let mut lost = evidence(&written, &[None, None, None]);
    let disk = BTreeMap::from([(Key::trusted("k"), version(2))]);
    lost.disks_lost = BTreeMap::from([(NodeId(8), disk.clone())]);
    assert!(violated(&lost), "one lost disk cannot lose a quorum write");
    lost.disks_lost.insert(NodeId(9), disk);
    assert!(!violated(&lost));
}

#[test]
fn p5_rejects_loss_of_value_read_at_quorum() {
    let violated = |evidence: &Evidence| indeterminate_writes::check(evidence).is_err();
    let read = [unknown(put(Quorum, 2, 1, 2)), get(Quorum, 2, 3, 4)];
    assert!(!violated(&evidence(&read, &[Some(2)])));
    assert!(violated(&evidence(&read, &[Some(1)])));
    assert!(violated(&evidence(&read, &[None])));
    let at_one = [unknown(put(Quorum, 2, 1, 2)), get(One, 2, 3, 4)];
    assert!(!violated(&evidence(&at_one, &[None])), "a read at ONE does not imply durability");
}

/// Builds the evidence for a put that completed before all nodes crashed. `had` holds each owner's version after the
/// crash, and `lost` the versions on lost disks.
fn all_crashed(level: Level, had: &[Option<u64>], lost: &[u64]) -> Evidence {
    let disk = |time: u64| BTreeMap::from([(Key::trusted("k"), version(time))]);
    let kept = (1..).map(NodeId).zip(had);
    let kept = kept.map(|(node, time)| (node, time.map(disk).unwrap_or_default())).collect();
    let mut evidence = evidence(&[put(level, 1, 1, 2)], &[None]);
    evidence.all_crashed = vec![AllCrashed { at_us: 3, kept, away: BTreeSet::new() }];
    evidence.disks_lost = (9..).map(NodeId).zip(lost.iter().map(|time| disk(*time))).collect();
    evidence.least_owners = 3;
    evidence
}

#[test]
fn p10_rejects_too_few_copies_after_cluster_crash() {
    let violated = |evidence: &Evidence| {
        let Evidence { history, all_crashed, disks_lost, least_owners, .. } = evidence;
        let lost = (disks_lost, &BTreeMap::new());
        durability::check(history, all_crashed, lost, *least_owners).is_err()
    };
    let violated_with = |level, copies: &[Option<u64>]| violated(&all_crashed(level, copies, &[]));
    assert!(!violated_with(Quorum, &[Some(1), Some(1), None]));
    assert!(!violated_with(Quorum, &[Some(1), Some(7), None]), "a newer version is allowed");
    assert!(
        violated_with(Quorum, &[Some(1), None, None]),
        "QUORUM needs two copies, even though one could repair the others"
    );
    assert!(!violated_with(One, &[Some(1), None, None]));
    assert!(violated_with(One, &[None, None, None]));
    assert!(violated_with(All, &[Some(1), Some(1), None]));
    assert!(
        !violated(&all_crashed(Quorum, &[Some(1), None], &[1])),
        "the second copy was on a lost disk"
    );
    assert!(violated(&all_crashed(Quorum, &[Some(2), None], &[])));
    // A node that recovers the write and later loses its disk must not count twice.
    let mut later = all_crashed(Quorum, &[Some(1), None], &[]);
    later.disks_lost.insert(NodeId(1), BTreeMap::from([(Key::trusted("k"), version(1))]));
    assert!(violated(&later));
    let mut late = all_crashed(Quorum, &[None, None, None], &[]);
    late.all_crashed[0].at_us = 2;
    assert!(!violated(&late), "the put had not completed");
    let mut away = all_crashed(Quorum, &[Some(1), None], &[]);
    away.all_crashed[0].away.insert(NodeId(3));
    assert!(!violated(&away), "a node that did not restart may have a copy");
    let mut single_owner = all_crashed(Quorum, &[Some(1)], &[]);
    single_owner.least_owners = 1;
    assert!(!violated(&single_owner), "the key once had a single owner");
}

/// Returns passing and violating evidence for a property. The match is exhaustive, so a new property needs both.
fn cases(property: Property) -> (Evidence, Evidence) {
    let both =
        |holds: &[Done], violates: &[Done]| (evidence(holds, &[None]), evidence(violates, &[None]));
    match property {
        Property::P0 => both(&[get(One, 0, 1, 2)], &[get(One, 1, 1, 2)]),
        Property::P1 => (
            evidence(&[put(Quorum, 1, 1, 2)], &[Some(1)]),
            evidence(&[put(Quorum, 1, 1, 2)], &[None]),
        ),
        Property::P3 => both(
            &[put(Quorum, 2, 1, 4), get(Quorum, 1, 2, 3)],
            &[put(Quorum, 2, 1, 2), get(Quorum, 1, 3, 4)],
        ),
        Property::P4 => both(
            &[get(Quorum, 1, 1, 2), get(Quorum, 2, 3, 4)],
            &[get(Quorum, 2, 1, 2), get(Quorum, 1, 3, 4)],
        ),
        Property::P5 => (
            evidence(&[get(Quorum, 2, 3, 4)], &[Some(2)]),
            evidence(&[get(Quorum, 2, 3, 4)], &[None]),
        ),
        Property::P6 => both(
            &[put(Quorum, 1, 1, 2), put(Quorum, 2, 3, 4)],
            &[put(Quorum, 2, 1, 2), put(Quorum, 1, 3, 4)],
        ),
        Property::P7 => both(
            &[put(One, 1, 1, 2), get(Session, 1, 3, 4)],
            &[put(One, 2, 1, 2), get(Session, 1, 3, 4)],
        ),
        Property::P8 => {
            both(&[put(All, 1, 1, 2), get(One, 1, 3, 4)], &[put(All, 2, 1, 2), get(One, 1, 3, 4)])
        }
        Property::P9 => {
            let other = Record { version: version(1), value: Some(Value::trusted("other")) };
            let torn = with_outcome(get(One, 1, 3, 4), Outcome::Ok(Answer::Found(Some(other))));
            both(&[put(One, 1, 1, 2), get(One, 1, 3, 4)], &[put(One, 1, 1, 2), torn])
        }
        Property::P10 => (
            all_crashed(Quorum, &[Some(1), Some(2), None], &[]),
            all_crashed(Quorum, &[Some(1), None, None], &[]),
        ),
        Property::P11 => {
            let deleted = || {
                let delete = Action::Delete("k".into(), Quorum);
                done(delete, 3, 4, Outcome::Ok(Answer::Written(version(2))))
            };
            both(&[deleted(), get(Quorum, 3, 5, 6)], &[deleted(), get(Quorum, 1, 5, 6)])
        }
        Property::P13 => both(&[lput(1, 1, 2), lput(2, 3, 4)], &[lput(2, 1, 2), lput(1, 3, 4)]),
        Property::P14 => {
            both(&[get(One, 2, 1, 2), put(One, 3, 3, 4)], &[get(One, 2, 1, 2), put(One, 1, 3, 4)])
        }
        Property::P16 => {
            let late = |ms: u64| {
                let mut late = evidence(&[put(Quorum, 1, 1, 2)], &[None]);
                let version = Version { timestamp: true_time(ms * 1_000), node: NodeId(1) };
                late.written.insert((Key::trusted("k"), version), Some(Value::trusted("v1")));
                late
            };
            (late(10), late(100_000))
        }
        Property::P18 => {
            let list = |is_listed, from, upto| {
                done(Action::List("k".into()), from, upto, Outcome::Ok(Answer::Listed(is_listed)))
            };
            both(
                &[put(Quorum, 1, 1, 2), list(true, 3, 4)],
                &[put(Quorum, 1, 1, 2), list(false, 3, 4)],
            )
        }
    }
}

#[test]
fn every_property_has_passing_and_violating_case() {
    for property in Property::VARIANTS.iter().copied() {
        let (holds, violates) = cases(property);
        let judge = |evidence| property.judge(evidence, &mut Tally::default());
        assert_eq!(judge(&holds), Ok(()), "{property:?}");
        let violation = judge(&violates).expect_err("the violating case fails");
        assert_eq!(violation.property, <&str>::from(property), "{violation}");
    }
}

#[test]
fn every_property_has_a_planted_bug() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("bugs");
    let mut covered = BTreeSet::new();
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.is_file()) {
        let text = fs::read_to_string(path).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix("# may fail: ")).unwrap_or("");
        covered.extend(line.split(',').map(|name| name.trim().to_string()));
    }
    let missing: Vec<&Property> =
        Property::VARIANTS.iter().filter(|p| !covered.contains(<&str>::from(**p))).collect();
    assert!(missing.is_empty(), "no planted bug may violate {missing:?}");
}
