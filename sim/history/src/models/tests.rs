//! The checks of registers and counters, with their shortcuts, against a search of all orders.

use harness::{
    Outcome, Random, RecordedOperation,
    linearizability::{Entry, Limits, Verdict, Words, check_within},
};

use super::{Context, Counter, Model, Recorded, Register, counter::Request, search::Sequential};
use crate::{
    Options,
    operation::Remarks,
    operations::choice::WorkloadName,
    symbols::{Format, Symbols},
};

/// Generates the history of a store that sometimes forgets an effect.
fn generate<S: Sequential>(random: &mut Random) -> Vec<Recorded<S>> {
    let unknown_share = [0.1, 0.6][random.random_range(0..2_usize)];
    let mut state = S::default();

    let mut history = Vec::from_iter((0..random.random_range(2..=8_u64)).map(|position| {
        let action = S::generate(random, position);
        let response = if random.random_bool(0.3) {
            state.clone().apply(&action)
        } else {
            state.apply(&action)
        };
        let outcome = match random.random_range(0..12_u32) {
            0 => Outcome::Failed("refused"),
            _ if !S::is_read_only(&action) && random.random_bool(unknown_share) => {
                Outcome::Unknown("timeout")
            }
            _ => Outcome::Ok(response),
        };

        let invoked = 2 * position + random.random_range(0..5_u64);
        let returned = Some(invoked + random.random_range(0..4_u64));
        RecordedOperation {
            client: 0,
            node: 0,
            action,
            invoked,
            invoked_us: 0,
            returned,
            returned_us: None,
            outcome,
        }
    }));
    history.sort_by_key(|op| op.invoked);
    history
}

fn can_finish<S: Sequential>(state: &S, pending: &[&Recorded<S>]) -> bool {
    let Some(deadline) = pending.iter().filter_map(|op| op.outcome.answer().and(op.returned)).min()
    else {
        return true;
    };

    pending.iter().enumerate().any(|(position, op)| {
        let mut next = state.clone();
        let response = next.apply(&op.action);
        let fits = match &op.outcome {
            Outcome::Ok(recorded) => *recorded == response,
            Outcome::Failed(_) => false,
            Outcome::Unknown(_) => true,
        };
        fits && op.invoked <= deadline
            && can_finish(&next, &[&pending[..position], &pending[position + 1..]].concat())
    })
}

fn assert_agrees<S: Sequential>(name: WorkloadName) {
    let options = &Options::frugal(name);
    let mut legal = 0;
    for seed in 0..10_000 {
        let mut history = generate::<S>(&mut Random::new(seed, "history"));
        let is_legal = can_finish(&S::default(), &Vec::from_iter(&history));
        legal += u32::from(is_legal);

        let context = &mut Context {
            options,
            symbols: Symbols::new(Format::Jepsen),
            remarks: Remarks::default(),
        };
        let verdict = S::default().check(&mut history, context).map_err(|anomaly| anomaly.name);
        assert_eq!(verdict, if is_legal { Ok(()) } else { Err("linearizability") }, "{history:?}");
    }
    assert!((1_000..9_000).contains(&legal), "{legal}");
}

#[test]
fn register_verdicts_agree_with_brute_force() {
    assert_agrees::<Register>(WorkloadName::Register);
}

#[test]
fn counter_verdicts_agree_with_brute_force() {
    assert_agrees::<Counter>(WorkloadName::Counter);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn search_that_forgets_can_pass_but_not_refute() {
    let verdict = |last: i128, bytes| {
        let results = Vec::from_iter((1..20_000).chain([last]).map(Some));
        let entry = |(time, result)| Entry::<Counter> {
            request: &Request::Increment,
            invoked: time,
            completion: Some((time, result)),
        };
        let words = Words::new(Counter::describe_request, Counter::describe_response);
        check_within(
            &Counter(0),
            &Vec::from_iter((0..).zip(&results).map(entry)),
            Limits::new(200_000, bytes),
            &words,
        )
    };

    assert_eq!(verdict(20_000, 2 << 20), Verdict::Linearizable);
    assert!(matches!(verdict(7, 2 << 20), Verdict::Undecided { .. }));
    assert!(matches!(verdict(7, usize::MAX), Verdict::Violation { .. }));
}
