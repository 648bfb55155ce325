//! The checker of transactions against a search of all executions, which knows nothing of dependencies.

use harness::{
    Random,
    workload::{Access, Isolation, OperationOf, Transaction, Transactions},
};

use super::{
    PASS, Verdicts, audit, has_failed, ok, precedes, random_operation, transactions::LEVELS,
    verdict,
};

type Operation = OperationOf<Transactions>;

/// The lists of both keys.
type Store = [Vec<u64>; 2];

fn appends(transaction: &Transaction, key: u32) -> Vec<u64> {
    let element = |&access| match access {
        Access::Append(to, element) if to == key => Some(element),
        _ => None,
    };
    transaction.0.iter().filter_map(element).collect()
}

/// Returns whether each read of an operation is its own appends on top of one of the `visible` stores.
fn reads_fit(operation: &Operation, visible: &[Store]) -> bool {
    let Some(lists) = operation.outcome.answer() else { return true };
    let mut lists = lists.iter();
    let mut own = Store::default();

    operation.action.0.iter().all(|&access| match access {
        Access::Append(key, element) => {
            own[key as usize].push(element);
            true
        }
        Access::Read(key) => {
            let base = lists.next().unwrap().strip_suffix(own[key as usize].as_slice());
            visible.iter().any(|store| base == Some(&store[key as usize]))
        }
    })
}

/// Returns the stores that may result if an operation commits after those that produced `stores`.
fn commit(level: Isolation, operation: &Operation, stores: &[Store]) -> Vec<Store> {
    let written = [0, 1].map(|key| appends(&operation.action, key));
    let latest = &stores[stores.len() - 1..];
    let has_no_conflict =
        |store: &Store| (0..2).all(|key| written[key].is_empty() || store[key] == latest[0][key]);

    let fits = match level {
        Isolation::ReadCommitted => reads_fit(operation, stores),
        Isolation::SnapshotIsolation => stores
            .chunks(1)
            .any(|snapshot| has_no_conflict(&snapshot[0]) && reads_fit(operation, snapshot)),
        _ => reads_fit(operation, latest),
    };
    if !fits {
        return Vec::new();
    }

    // At read committed an append may overwrite others, so it extends any committed version.
    let versions = |key: usize| {
        let may_overwrite = level == Isolation::ReadCommitted && !written[key].is_empty();
        let bases = if may_overwrite { stores } else { latest };
        let mut lists: Vec<_> =
            bases.iter().map(|base| [&base[key][..], &written[key]].concat()).collect();
        lists.sort();
        lists.dedup();
        lists
    };
    let mut results = Vec::new();
    for first in versions(0) {
        results.extend(versions(1).into_iter().map(|second| [first.clone(), second]));
    }
    results
}

/// Returns whether the `pending` operations can commit in some order. Only the successful ones have to.
fn can_finish(level: Isolation, pending: &[&Operation], stores: &mut Vec<Store>) -> bool {
    if pending.iter().all(|operation| operation.outcome.answer().is_none()) {
        return true;
    }

    for (position, next) in pending.iter().enumerate() {
        let is_early = pending.iter().any(|other| precedes(other, next));
        if has_failed(next) || (level == Isolation::StrictSerializable && is_early) {
            continue;
        }

        let rest = [&pending[..position], &pending[position + 1..]].concat();
        for store in commit(level, next, stores) {
            stores.push(store);
            if can_finish(level, &rest, stores) {
                return true;
            }
            stores.pop();
        }
    }
    false
}

/// Sometimes swaps, drops, repeats or invents an element.
fn corrupt(random: &mut Random, list: &mut Vec<u64>) {
    if list.is_empty() {
        return;
    }

    let position = random.random_range(0..list.len());
    match random.random_range(0..100_u32) {
        0..3 => list.swap(0, position),
        3..6 => drop(list.remove(position)),
        6 => list.push(list[position]),
        7 => list.push(99),
        _ => {}
    }
}

fn random_transaction(random: &mut Random, number: u64) -> Transaction {
    // Long forks need transactions that only read or only append.
    let append_share = [0.0, 0.5, 0.5, 1.0][random.random_range(0..4_usize)];
    let first_key = random.random_range(0..2_u32);

    let mut accesses = Vec::new();
    for position in 0..[1_u32, 1, 2, 2, 2, 3][random.random_range(0..6_usize)] {
        let key = if position < 2 { (first_key + position) % 2 } else { first_key };
        let append = Access::Append(key, number * 10 + u64::from(position));
        accesses.push(if random.random_bool(append_share) { append } else { Access::Read(key) });
    }
    Transaction(accesses)
}

/// Generates a history of a store whose keys may disagree about the order, and whose reads may return any version.
fn generate(random: &mut Random) -> Vec<Operation> {
    let count = random.random_range(3..=4_usize);
    let requests: Vec<_> = (0..count).map(|op| random_transaction(random, op as u64)).collect();
    let blocks = [0, 1].map(|key| {
        let mut blocks: Vec<_> = requests.iter().map(|request| appends(request, key)).collect();
        if random.random_bool(0.2) {
            blocks.swap(0, random.random_range(0..count));
        }
        blocks
    });

    let disorder = [0.0, 0.3, 1.0][random.random_range(0..3_usize)];
    let mut history = Vec::new();
    for (op, request) in requests.into_iter().enumerate() {
        let mut own = Store::default();
        let mut lists = Vec::new();
        for &access in &request.0 {
            match access {
                Access::Append(key, element) => own[key as usize].push(element),
                Access::Read(key) => {
                    let end = if random.random_bool(disorder) {
                        random.random_range(0..=count)
                    } else {
                        op
                    };
                    let mut list = blocks[key as usize][..end].concat();
                    list.retain(|element| element / 10 != op as u64);
                    list.extend(&own[key as usize]);
                    corrupt(random, &mut list);
                    lists.push(list);
                }
            }
        }
        let position = if random.random_bool(0.3) { random.random_range(0..count) } else { op };
        let mut operation = random_operation(random, position as u64, request, lists);

        // A cycle of two anti-dependencies and real time needs a transaction that spans two others.
        if random.random_bool(0.25) {
            operation.invoked = 0;
            operation.returned = Some(50);
        }
        history.push(operation);
    }
    history.sort_by_key(|operation| operation.invoked);

    if random.random_bool(0.5) {
        let lists = blocks.map(|blocks| blocks.concat()).to_vec();
        let mut last = audit(ok(Transaction(vec![Access::Read(0), Access::Read(1)]), lists));
        last.invoked = 100;
        last.returned = Some(101);
        history.push(last);
    }
    history
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn transaction_verdicts_agree_with_brute_force() {
    let mut verdicts: [Verdicts; 4] = Default::default();
    for seed in 0..12_000 {
        let history = generate(&mut Random::new(seed, "transactions"));
        let pending: Vec<_> = history.iter().collect();
        let has_final_read = history.iter().any(|operation| operation.invoked == 100);

        for (level, verdicts) in LEVELS.into_iter().zip(&mut verdicts) {
            let verdict = verdict(&Transactions::new(level), &history);
            let is_legal = can_finish(level, &pending, &mut vec![Store::default()]);

            // The documented limit: the order of appends that nobody read is unknown.
            let may_miss = level == Isolation::SnapshotIsolation && !has_final_read;
            verdicts.record(verdict, is_legal || (may_miss && verdict == PASS), (level, &history));
        }
    }

    let added_by_level: [&[&str]; 4] = [
        &["G0", "G1a", "G1b", "G1c"],
        &["lost update", "G-single", "G-nonadjacent"],
        &["G2-item"],
        &["G0-realtime", "G1c-realtime", "G-single-realtime", "G2-item-realtime"],
    ];
    let mut expected =
        vec![PASS, "unknown element", "duplicate element", "internal", "incompatible order"];
    for (verdicts, added) in verdicts.iter().zip(added_by_level) {
        expected.extend(added);
        verdicts.assert_are(&expected);
    }
}
