//! Differential test of P13 against stateright's linearizability checker, on small random histories of an atomic
//! register and mutations of them.

#![allow(clippy::print_stdout, reason = "the test runner captures stdout")]

mod histories;
mod testers;

use sim::text::as_text::AsText as _;
use std::{cell::Cell, collections::BTreeMap};

use histories::{apply, change, indices_where, plan, true_history};
use kv::core::{record::Version, time::Timestamp, types::NodeId};
use proptest::{
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use sim::{
    properties::consistency::linearizability,
    scenario::Action,
    system::{Answer, Done, Outcome},
};
use sim_engine::low_level::tally::Tally;

/// Number of histories given to both checkers.
const CASES: u32 = 20_000;

fn p13_holds(history: &[Done]) -> bool {
    linearizability::check(&history.into(), &mut Tally::default()).is_ok()
}

/// Asserts that both checkers agree on random histories of up to `operations` operations.
fn assert_checkers_agree(
    operations: usize,
    p13: impl Fn(&[Done]) -> bool,
    stateright: impl Fn(&[Done]) -> bool,
) {
    let plans = prop::collection::vec(plan(), 2..=operations);
    let changes = prop::collection::vec(change(), 0..5);
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let config = Config {
        cases: CASES,
        max_shrink_iters: 4 * CASES,
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner = TestRunner::new_with_rng(config, random);
    let passed = Cell::new(0);
    let failed = Cell::new(0);
    let result = runner.run(&(plans, changes), |(plans, changes)| {
        let mut history = true_history(&plans);
        for change in changes.iter() {
            apply(&mut history, change);
        }
        let holds = p13(&history);
        prop_assert_eq!(holds, stateright(&history), "{:#?}", history);
        prop_assert!(holds || !changes.is_empty(), "an unmodified history failed: {:#?}", history);
        let counted = if holds { &passed } else { &failed };
        counted.set(counted.get() + 1);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    println!("{} histories passed, {} failed", passed.get(), failed.get());
    assert!(passed.get() > CASES / 10, "too few histories passed, or too few failed");
    assert!(failed.get() > CASES / 10, "too few histories passed, or too few failed");
}

/// Returns whether some order of versions satisfies P13.
fn some_versions_hold(history: &[Done]) -> bool {
    let writes = indices_where(history, |done| done.action.is_write());
    permutations(writes.len()).iter().any(|order| {
        let versions = writes.iter().zip(order).map(|(index, rank)| {
            let node = NodeId(history[*index].node);
            let Action::Put(_, value, _) = &history[*index].action else {
                unreachable!("no deletes")
            };
            (value.as_str(), Version { timestamp: Timestamp(*rank as u64 + 1), node })
        });
        let versions: BTreeMap<&str, Version> = versions.collect();
        let mut relabeled = history.to_vec();
        for done in &mut relabeled {
            match (&mut done.outcome, &done.action) {
                (Outcome::Ok(Answer::Written(version)), Action::Put(_, value, _)) => {
                    *version = versions[value.as_str()];
                }
                (Outcome::Ok(Answer::Found(Some(record))), _) => {
                    let value = record.value.as_ref().expect("no deletes");
                    record.version = versions[value.as_str()];
                }
                _ => {}
            }
        }
        p13_holds(&relabeled)
    })
}

/// Returns all permutations of `0..count`.
fn permutations(count: usize) -> Vec<Vec<usize>> {
    let Some(fewer) = count.checked_sub(1) else { return vec![Vec::new()] };
    let mut all = Vec::new();
    for order in permutations(fewer) {
        for at in 0..count {
            let mut longer = order.clone();
            longer.insert(at, fewer);
            all.push(longer);
        }
    }
    all
}

/// Returns the history without deletes and without reads of tombstones.
fn without_deletes(history: &[Done]) -> Vec<Done> {
    let mut history: Vec<Done> = history.to_vec();
    history.retain(|done| !matches!(done.action, Action::Delete(..)));
    history.retain(|done| match &done.outcome {
        Outcome::Ok(Answer::Found(Some(record))) => record.value.is_some(),
        _ => true,
    });
    history
}

#[test]
fn p13_agrees_with_stateright_on_versioned_register() {
    assert_checkers_agree(8, p13_holds, testers::versions_hold);
}

#[test]
fn p13_agrees_with_stateright_on_value_only_register() {
    let p13 = |history: &[Done]| some_versions_hold(&without_deletes(history));
    assert_checkers_agree(7, p13, |history| testers::values_hold(&without_deletes(history)));
}
