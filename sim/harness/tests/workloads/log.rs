//! The checker of logs.

use harness::{
    Random, RecordedOperation,
    low_level::history::AUDITOR,
    workload::{Log, LogRequest, LogResponse, OperationOf, Workload},
};

use super::{
    MALFORMED, PASS, Verdicts, audit, failed, has_failed, ok, random_operation, sequential,
    unknown, verdict,
};

type Operation = OperationOf<Log>;

/// Generated histories use the offsets below this.
const OFFSETS: u64 = 4;

fn append(value: u64, offset: u64) -> Operation {
    ok(LogRequest::Append(value), LogResponse::Offset(offset))
}

fn read(entries: &[(u64, u64)]) -> Operation {
    ok(LogRequest::Read, LogResponse::Entries(entries.to_vec()))
}

fn check(history: impl IntoIterator<Item = Operation>) -> &'static str {
    verdict(&Log::default(), &sequential(history))
}

#[test]
fn log_allows_gaps_partial_reads_and_late_appends() {
    let history = [
        append(1, 3),
        unknown(LogRequest::Append(2)),
        append(3, 7),
        read(&[]),
        read(&[(7, 3)]),
        audit(failed(LogRequest::Read)),
        audit(read(&[(3, 1), (7, 3)])),
        audit(read(&[(3, 1), (7, 3), (8, 2)])),
    ];
    assert_eq!(check(history), PASS);
}

#[test]
fn overwritten_entry_is_lost() {
    let history = sequential([append(1, 0), append(2, 0), audit(read(&[(0, 2)]))]);
    assert_eq!(
        Log::default().check_history(&history).unwrap_err().to_string(),
        "lost entry: op 0 appended 1 at offset 0, but the final read op 2 lacks it"
    );

    let observed = [unknown(LogRequest::Append(1)), read(&[(0, 1)]), audit(read(&[]))];
    assert_eq!(check(observed), "lost entry");
}

#[test]
fn entry_without_an_earlier_append_is_invented() {
    assert_eq!(check([read(&[(0, 1)])]), "invented entry");
    assert_eq!(check([failed(LogRequest::Append(1)), read(&[(0, 1)])]), "invented entry");
    assert_eq!(check([read(&[(0, 1)]), append(1, 0)]), "invented entry");
}

#[test]
fn duplicate_entries_are_an_option() {
    let history = sequential([append(1, 1), audit(read(&[(0, 1), (1, 1)]))]);
    assert_eq!(verdict(&Log::default(), &history), "duplicate entry");
    assert_eq!(verdict(&Log::default().duplicates(true), &history), PASS);
}

#[test]
fn offsets_are_stable_and_ordered() {
    assert_eq!(check([append(1, 0), append(2, 0)]), "inconsistent offset");
    assert_eq!(check([append(1, 0), audit(read(&[(1, 1)]))]), "inconsistent offset");
    assert_eq!(check([append(1, 1), append(2, 0)]), "reordered entries");
    assert_eq!(check([append(1, 0), append(2, 1), read(&[(1, 2), (0, 1)])]), "reordered entries");

    let hole = [append(1, 0), append(2, 1), append(3, 2), read(&[(0, 1), (2, 3)])];
    assert_eq!(check(hole), "skipped entry");
}

#[test]
fn malformed_log_histories_are_rejected() {
    assert_eq!(check([append(1, 0), append(1, 1)]), MALFORMED);
    assert_eq!(check([ok(LogRequest::Read, LogResponse::Offset(0))]), MALFORMED);
    assert_eq!(
        verdict(&Log::default(), &[RecordedOperation { returned: None, ..append(1, 0) }]),
        MALFORMED
    );
}

/// Returns whether an operation may have happened on a `log`, whose entries appeared at these `times` or later.
fn fits(operation: &Operation, log: &[(u64, u64)], times: &[u64]) -> bool {
    let present = &log[..times.partition_point(|&time| Some(time) <= operation.returned)];
    match (operation.action, operation.outcome.answer()) {
        (LogRequest::Append(value), Some(&LogResponse::Offset(offset))) => {
            present.contains(&(offset, value))
        }
        (_, Some(LogResponse::Entries(entries))) if operation.client == AUDITOR => {
            present.starts_with(entries)
        }
        (_, Some(LogResponse::Entries(entries))) => {
            (0..=present.len()).any(|start| present[start..].starts_with(entries))
        }
        _ => true,
    }
}

/// Returns whether `log` explains a history, if each entry appears as early as it can.
fn explains(history: &[Operation], log: &[(u64, u64)]) -> bool {
    let mut times = Vec::new();
    let mut now = 0;
    for (position, &(_, value)) in log.iter().enumerate() {
        for operation in history {
            let is_missed = operation.client == AUDITOR
                && matches!(operation.outcome.answer(), Some(LogResponse::Entries(all)) if all.len() <= position);
            if is_missed || operation.action == LogRequest::Append(value) {
                now = now.max(operation.invoked);
            }
        }
        times.push(now);
    }
    history.iter().all(|operation| fits(operation, log, &times))
}

/// Tries every extension of `log` from `offset` on.
fn has_log(history: &[Operation], duplicates: bool, log: &[(u64, u64)], offset: u64) -> bool {
    if offset == OFFSETS {
        return explains(history, log);
    }

    has_log(history, duplicates, log, offset + 1)
        || history.iter().any(|operation| {
            let LogRequest::Append(value) = operation.action else { return false };
            let is_new = log.iter().all(|&(_, other)| other != value);
            !has_failed(operation)
                && (is_new || duplicates)
                && has_log(history, duplicates, &[log, &[(offset, value)]].concat(), offset + 1)
        })
}

fn generate(random: &mut Random) -> Vec<Operation> {
    let mut log: Vec<(u64, u64)> = Vec::new();
    let mut history = Vec::new();
    for position in 0..random.random_range(2..=6_u64) {
        let offset = log.last().map_or(0, |&(last, _)| last + 1);
        if offset < OFFSETS && random.random_bool(0.55) {
            log.push((offset, position));
            if offset + 1 < OFFSETS && random.random_bool(0.15) {
                log.push((offset + 1, position));
            }

            let offset =
                if random.random_bool(0.1) { random.random_range(0..OFFSETS) } else { offset };
            let response = LogResponse::Offset(offset);
            history.push(random_operation(
                random,
                position,
                LogRequest::Append(position),
                response,
            ));
            continue;
        }

        let is_final = random.random_bool(0.4);
        let start = if is_final { 0 } else { random.random_range(0..=log.len() / 2) };
        let mut entries = log[start..].to_vec();

        if !entries.is_empty() {
            let index = random.random_range(0..entries.len());
            match random.random_range(0..10_u32) {
                0 | 1 => drop(entries.remove(index)),
                2 => entries.swap(0, index),
                3 => entries[index] = (random.random_range(0..OFFSETS), random.random_range(0..6)),
                _ => {}
            }
        }

        let read =
            random_operation(random, position, LogRequest::Read, LogResponse::Entries(entries));
        history.push(if is_final { audit(read) } else { read });
    }
    history
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn log_verdicts_agree_with_brute_force() {
    for duplicates in [false, true] {
        let mut verdicts = Verdicts::default();
        for seed in 0..5_000 {
            let history = generate(&mut Random::new(seed, "log"));
            let verdict = verdict(&Log::default().duplicates(duplicates), &history);
            verdicts.record(verdict, has_log(&history, duplicates, &[], 0), &history);
        }

        let mut expected = vec![PASS, "lost entry", "invented entry", "skipped entry"];
        expected.extend(["inconsistent offset", "reordered entries"]);
        expected.extend((!duplicates).then_some("duplicate entry"));
        verdicts.assert_are(&expected);
    }
}
