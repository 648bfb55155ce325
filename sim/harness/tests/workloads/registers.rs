//! The checker of transactions on registers against a search of all executions.

use harness::{
    Random,
    workload::{
        Isolation, OperationOf,
        RegisterAccess::{self, Read, Write},
        RegisterTransactions,
    },
};

use super::{
    PASS, Verdicts, has_failed, precedes, random_operation, transactions::LEVELS, verdict,
};

type Operation = OperationOf<RegisterTransactions>;

/// The values of both keys.
type Store = [Option<u64>; 2];

fn after(mut store: Store, accesses: &[RegisterAccess]) -> Store {
    for access in accesses {
        if let Write(key, value) = *access {
            store[key as usize] = Some(value);
        }
    }
    store
}

/// Returns the position and the key of each read.
fn reads(accesses: &[RegisterAccess]) -> impl Iterator<Item = (usize, usize)> {
    accesses.iter().enumerate().filter_map(|(position, access)| match *access {
        Read(key) => Some((position, key as usize)),
        _ => None,
    })
}

/// Returns whether an operation can commit after those that produced `stores`.
fn can_commit(level: Isolation, operation: &Operation, stores: &[Store]) -> bool {
    let Some(values) = operation.outcome.answer() else { return true };
    let accesses = &operation.action.accesses;
    let reads_fit = |visible: &[Store]| {
        reads(accesses).zip(values).all(|((position, key), value)| {
            visible.iter().any(|store| after(*store, &accesses[..position])[key] == *value)
        })
    };

    let latest = stores[stores.len() - 1];
    let written = after(Store::default(), accesses);
    let has_no_conflict =
        |store: &Store| (0..2).all(|key| written[key].is_none() || store[key] == latest[key]);
    match level {
        Isolation::ReadCommitted => reads_fit(stores),
        Isolation::SnapshotIsolation => {
            stores.iter().any(|store| has_no_conflict(store) && reads_fit(&[*store]))
        }
        _ => reads_fit(&[latest]),
    }
}

fn can_finish(level: Isolation, pending: &[&Operation], stores: &[Store]) -> bool {
    let can_be_next = |(position, next): (usize, &&Operation)| {
        let is_early = level == Isolation::StrictSerializable
            && pending.iter().any(|other| precedes(other, next));
        if has_failed(next) || is_early || !can_commit(level, next, stores) {
            return false;
        }

        let rest = [&pending[..position], &pending[position + 1..]].concat();
        can_finish(
            level,
            &rest,
            &[stores, &[after(stores[stores.len() - 1], &next.action.accesses)]].concat(),
        )
    };
    pending.iter().all(|operation| operation.outcome.answer().is_none())
        || pending.iter().enumerate().any(can_be_next)
}

/// Generates a history of a store whose reads sometimes return any version.
fn generate(random: &mut Random) -> Vec<Operation> {
    let mut requests = Vec::new();
    let mut stores = vec![Store::default()];
    for number in 0..random.random_range(3..=5_u64) {
        let accesses = Vec::from_iter((0..random.random_range(1..=3_u64)).map(|position| {
            let key = random.random_range(0..2_u32);
            if random.random_bool(0.4) { Write(key, number * 10 + position) } else { Read(key) }
        }));
        stores.push(after(stores[stores.len() - 1], &accesses));
        requests.push(accesses);
    }

    let mut history = Vec::new();
    for (op, accesses) in requests.into_iter().enumerate() {
        let values = Vec::from_iter(reads(&accesses).map(|(position, key)| {
            let version =
                if random.random_bool(0.3) { random.random_range(0..stores.len()) } else { op };
            after(stores[version], &accesses[..position])[key]
                .map(|value| value ^ u64::from(random.random_bool(0.02)))
        }));
        history.push(random_operation(random, op as u64, accesses.into(), values));
    }
    history
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn register_verdicts_agree_with_brute_force_or_name_their_gap() {
    let mut verdicts = Verdicts::default();
    let mut missed = 0;
    for seed in 0..10_000 {
        let history = generate(&mut Random::new(seed, "registers"));
        for level in LEVELS {
            let workload = RegisterTransactions::new(level);
            let verdict = verdict(&workload, &history);
            let is_legal = can_finish(level, &Vec::from_iter(&history), &[Store::default()]);

            let is_missed = !is_legal && verdict == PASS && workload.unordered_keys(&history) > 0;
            missed += u32::from(is_missed);
            verdicts.record(verdict, is_legal || is_missed, (level, &history));
        }
    }

    println!("{missed} missed; {verdicts:?}");
    assert!(missed < 400, "{missed} of 40,000 verdicts have missed an anomaly");
    for name in [
        "unknown value",
        "internal",
        "G1a",
        "G1b",
        "G1c",
        "lost update",
        "G-single",
        "G2-item",
        "G-single-realtime",
    ] {
        assert!(verdicts.0.contains_key(name), "no {name} in {verdicts:?}");
    }
}
