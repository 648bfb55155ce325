//! Tests of the linearizability checker and the ready-made specifications. The oracle is stateright's tester.

#![allow(clippy::print_stdout, reason = "the test runner captures it")]

use harness::{
    Random, Spec,
    linearizability::{DEFAULT_BUDGET, Entry, Verdict, check},
    specs::{
        Counter, CounterRequest, Kv, KvRequest, KvResponse, Lock, LockRequest, LockResponse,
        Register,
        RegisterRequest::{Read, Write},
    },
};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

/// A request, its invocation time, and its completion.
type Operation<S> = (<S as Spec>::Request, u64, Option<(u64, <S as Spec>::Response)>);

fn entries<S: Spec>(history: &[Operation<S>]) -> Vec<Entry<'_, S>> {
    history
        .iter()
        .map(|(request, invoked, completion)| Entry {
            request,
            invoked: *invoked,
            completion: completion.as_ref().map(|(time, response)| (*time, response)),
        })
        .collect()
}

fn verdict<S: Spec>(history: &[Operation<S>]) -> Verdict {
    check(&entries::<S>(history), DEFAULT_BUDGET)
}

fn violation<S: Spec>(history: &[Operation<S>]) -> (Vec<usize>, String) {
    match verdict::<S>(history) {
        Verdict::Violation { window, explanation, .. } => (window, explanation),
        other => panic!("expected a violation, got {other:?}"),
    }
}

/// Generates a history of a server that answers from an old state, or from a made-up one, with probability `bugs`. An
/// operation has an unknown outcome with probability `unknown`, and then takes effect at once, late or never.
fn generate<S: Spec>(
    random: &mut Random,
    length: u64,
    unknown: f64,
    bugs: f64,
) -> Vec<Operation<S>> {
    // Choose when each operation is invoked, and when it takes effect, if ever.
    let mut history: Vec<Operation<S>> = Vec::new();
    let mut effects = Vec::new();
    for unique in 1..=length {
        let invoked = unique * 4 + random.random_range(0..6_u64);
        let is_known = !random.random_bool(unknown);
        let delay = if is_known || random.random_bool(0.5) { 6 } else { length * 4 };
        if is_known || random.random_bool(0.6) {
            effects.push((invoked + random.random_range(0..delay), history.len(), is_known));
        }
        history.push((S::generate(random, unique), invoked, None));
    }

    // Execute them in the order of their effects.
    effects.sort_unstable();
    let mut states = vec![S::default()];
    for (time, index, is_known) in effects {
        let mut state = states[states.len() - 1].clone();
        if random.random_bool(bugs) {
            state = states[random.random_range(0..states.len())].clone();
            for _ in 0..random.random_range(0..3_u32) {
                let unique = random.random_range(1..=length);
                state.apply(&S::generate(random, unique));
            }
        }

        let (request, _, completion) = &mut history[index];
        let response = state.apply(request);
        states.push(state);
        *completion = is_known.then(|| (time + random.random_range(0..6_u64), response));
    }
    history
}

#[derive(Clone)]
struct Reference<S>(S);

impl<S: Spec> SequentialSpec for Reference<S> {
    type Op = S::Request;
    type Ret = S::Response;

    fn invoke(&mut self, request: &S::Request) -> S::Response {
        self.0.apply(request)
    }
}

/// Asks stateright, which knows nothing of keys or read-only requests. Each operation has its own thread.
fn oracle<S: Spec>(history: &[Operation<S>]) -> bool {
    let mut events = Vec::new();
    for (thread, (_, invoked, completion)) in history.iter().enumerate() {
        events.push((*invoked, None, thread));
        events.extend(completion.iter().map(|(time, response)| (*time, Some(response), thread)));
    }
    events.sort_by_key(|&(time, response, _)| (time, response.is_some()));

    let mut tester = LinearizabilityTester::new(Reference(S::default()));
    for (_, response, thread) in events {
        match response {
            None => tester.on_invoke(thread, history[thread].0.clone()).unwrap(),
            Some(response) => tester.on_return(thread, response.clone()).unwrap(),
        };
    }
    tester.is_consistent()
}

/// Returns the history in which only the operations of `window` have known outcomes.
fn forgetting_others<S: Spec>(history: &[Operation<S>], window: &[usize]) -> Vec<Operation<S>> {
    let mut history = history.to_vec();
    for index in (0..history.len()).filter(|index| !window.contains(index)) {
        let (_, _, completion) = &mut history[index];
        *completion = None;
    }
    history
}

/// Compares the verdicts on a quarter of the 10,000 histories, and has the oracle confirm each window.
fn agrees_with_stateright<S: Spec>() {
    let mut legal = 0;
    let mut illegal = 0;
    let mut with_unknown = 0;

    for seed in 0..2_500 {
        let history = generate::<S>(&mut Random::new(seed, "history"), 3 + seed % 4, 0.25, 0.6);
        with_unknown += u32::from(history.iter().any(|(_, _, completion)| completion.is_none()));

        match (verdict::<S>(&history), oracle::<S>(&history)) {
            (Verdict::Linearizable, true) => legal += 1,
            (Verdict::Violation { window, .. }, false) => {
                assert!(
                    !oracle::<S>(&forgetting_others::<S>(&history, &window)),
                    "{window:?} of {history:?}"
                );
                illegal += 1;
            }
            (ours, theirs) => {
                panic!("seed {seed}: {ours:?}, but stateright says {theirs}: {history:?}")
            }
        }
    }

    println!(
        "{}: {legal} legal, {illegal} illegal, {with_unknown} with unknown outcomes",
        std::any::type_name::<S>()
    );
    assert!(legal >= 500);
    assert!(illegal >= 500);
    assert!(with_unknown >= 1_000);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn register_verdicts_agree_with_stateright() {
    agrees_with_stateright::<Register>();
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn kv_verdicts_agree_with_stateright() {
    agrees_with_stateright::<Kv>();
}

#[test]
fn counter_verdicts_agree_with_stateright() {
    agrees_with_stateright::<Counter>();
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn lock_verdicts_agree_with_stateright() {
    agrees_with_stateright::<Lock>();
}

/// Checks histories of a simulation's size, half of them from a correct server.
fn decides_long_histories<S: Spec>() {
    let mut windows = Vec::new();
    for seed in 0..120 {
        let unknown = [0.05, 0.25, 0.5][seed as usize % 3];
        let bugs = [0.0, 0.03][seed as usize % 2];
        let history = generate::<S>(&mut Random::new(seed, "history"), 100, unknown, bugs);
        match verdict::<S>(&history) {
            Verdict::Linearizable => {}
            Verdict::Violation { window, .. } if bugs > 0.0 => windows.push(window.len()),
            other => panic!("{}, seed {seed}: {other:?}", std::any::type_name::<S>()),
        }
    }

    windows.sort_unstable();
    println!("{}: windows of {windows:?}", std::any::type_name::<S>());
    assert!(windows.len() >= 15);
    assert!(windows[windows.len() / 2] <= 10);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn hundred_operations_with_many_unknown_outcomes_are_decided() {
    decides_long_histories::<Register>();
    decides_long_histories::<Kv>();
    decides_long_histories::<Counter>();
    decides_long_histories::<Lock>();
}

#[test]
fn stale_read_window_has_the_write_and_both_reads() {
    for completion in [None, Some((20, 7))] {
        let history = [
            (Read, 0, Some((1, 0))),
            (Write(7), 2, completion),
            (Read, 3, Some((4, 0))),
            (Read, 5, Some((6, 7))),
            (Read, 7, Some((8, 0))),
            (Write(9), 9, Some((10, 9))),
        ];
        let explanation = "Read returned 0, but the specification allows only 7 there.";
        assert_eq!(violation::<Register>(&history), (vec![1, 3, 4], explanation.to_owned()));
    }
}

#[test]
fn overwritten_value_window_has_both_writes_and_the_read() {
    let mut history: Vec<Operation<Register>> = Vec::new();
    for value in 1..=20 {
        history.push((Write(value), value * 4, Some((value * 4 + 1, value))));
        let found = if value == 15 { 14 } else { value };
        history.push((Read, value * 4 + 2, Some((value * 4 + 3, found))));
    }

    let explanation = "Read returned 14, but the specification allows only 15 there.";
    assert_eq!(violation::<Register>(&history), (vec![26, 28, 29], explanation.to_owned()));
}

#[test]
fn explanation_lists_the_responses_of_every_legal_position() {
    let mut history = vec![(Write(1), 2, Some((3, 1))), (Read, 1, Some((9, 99)))];
    let (_, explanation) = violation::<Register>(&history);
    assert_eq!(explanation, "Read returned 99, but the specification allows only 0 or 1 there.");

    history.extend((2..9).map(|value| (Write(value), 4, None)));
    let (_, explanation) = violation::<Register>(&history);
    assert!(explanation.contains("such as"));
}

#[test]
fn unknown_operation_takes_effect_once_and_after_its_invocation() {
    use CounterRequest::{Increment, Read};
    assert_eq!(
        verdict::<Counter>(&[(Increment, 1, None), (Read, 2, Some((3, 0)))]),
        Verdict::Linearizable
    );
    assert_eq!(
        verdict::<Counter>(&[(Increment, 1, None), (Read, 2, Some((3, 1)))]),
        Verdict::Linearizable
    );
    assert_eq!(violation::<Counter>(&[(Increment, 1, None), (Read, 2, Some((3, 2)))]).0, [1]);
    assert_eq!(violation::<Counter>(&[(Increment, 4, None), (Read, 2, Some((3, 1)))]).0, [1]);
}

#[test]
fn two_holders_of_a_lock_are_a_violation() {
    let acquired =
        |owner, time| (LockRequest::Acquire(owner), time, Some((time + 1, LockResponse::Acquired)));
    let explanation =
        "Acquire(2) returned Acquired, but the specification allows only HeldBy(1) there.";
    assert_eq!(
        violation::<Lock>(&[acquired(1, 0), acquired(2, 2)]),
        (vec![0, 1], explanation.to_owned())
    );

    let release = (LockRequest::Release(1), 2, None);
    assert_eq!(verdict::<Lock>(&[acquired(1, 0), release, acquired(2, 3)]), Verdict::Linearizable);
}

#[test]
fn empty_histories_and_equal_or_reversed_times_are_accepted() {
    assert_eq!(verdict::<Register>(&[]), Verdict::Linearizable);
    assert_eq!(
        verdict::<Register>(&[(Write(1), 0, Some((1, 1))), (Read, 1, Some((2, 0)))]),
        Verdict::Linearizable
    );
    let reversed = [
        (Write(1), 5, Some((0, 1))),
        (Read, 1, Some((2, 0))),
        (Read, u64::MAX, Some((u64::MAX, 1))),
    ];
    assert_eq!(verdict::<Register>(&reversed), Verdict::Linearizable);
}

#[test]
fn exhausted_budget_is_undecided_unless_another_key_fails() {
    let put = |value| {
        (KvRequest::Put("a".into(), value), value * 2, Some((value * 2 + 1, KvResponse::Written)))
    };
    let mut history: Vec<Operation<Kv>> = (0..50).map(put).collect();
    assert_eq!(check(&entries::<Kv>(&history), 20), Verdict::Undecided { key: "a".into() });

    history.push((KvRequest::Get("b".into()), 0, Some((1, KvResponse::Value(Some(3))))));
    let found = check(&entries::<Kv>(&history), 20);
    assert!(
        matches!(&found, Verdict::Violation { key, window, .. } if key == "b" && *window == [50]),
        "{found:?}"
    );
}

#[test]
fn small_budgets_never_give_a_wrong_verdict_or_window() {
    for seed in 0..300 {
        let history = generate::<Lock>(&mut Random::new(seed, "history"), 10, 0.2, 0.2);
        for budget in [0, 5, 10, 20, 40, 80] {
            match check(&entries::<Lock>(&history), budget) {
                Verdict::Linearizable => {
                    assert_eq!(verdict::<Lock>(&history), Verdict::Linearizable)
                }
                Verdict::Violation { window, .. } => {
                    assert_ne!(
                        verdict::<Lock>(&forgetting_others::<Lock>(&history, &window)),
                        Verdict::Linearizable
                    );
                }
                Verdict::Undecided { .. } => {}
            }
        }
    }
}

#[test]
fn long_history_of_one_key_does_not_overflow_the_stack() {
    let history: Vec<_> =
        (0..50_000).map(|value| (Write(value), value * 2, Some((value * 2 + 1, value)))).collect();
    assert_eq!(verdict::<Register>(&history), Verdict::Linearizable);
}

#[test]
fn generated_compare_and_set_both_succeeds_and_fails_often() {
    let mut random = Random::new(1, "requests");
    let mut state = Kv::default();
    let mut written = 0;
    let mut total = 0;

    for unique in 1..=2_000 {
        let request = Kv::generate(&mut random, unique);
        let response = state.apply(&request);
        if matches!(request, KvRequest::Cas(..)) {
            total += 1;
            written += u32::from(response == KvResponse::Written);
        }
    }

    assert!(written * 5 > total, "{written} of {total}");
    assert!(written * 2 < total, "{written} of {total}");
}

/// Checks that read-only requests change nothing, and that the final reads tell different states apart.
fn reads_observe_without_changing<S: Spec>() {
    let observe = |state: &S| {
        S::final_reads().iter().map(|read| state.clone().apply(read)).collect::<Vec<_>>()
    };

    let mut random = Random::new(1, "requests");
    let mut state = S::default();
    for unique in 1..=200 {
        let request = S::generate(&mut random, unique);
        let before = state.clone();
        state.apply(&request);
        assert!(!S::is_read_only(&request) || state == before, "{request:?}");
        assert_eq!(observe(&state) == observe(&before), state == before, "{request:?}");
    }

    assert!(S::final_reads().iter().all(S::is_read_only));
}

#[test]
fn reads_of_every_specification_observe_without_changing_the_state() {
    reads_observe_without_changing::<Register>();
    reads_observe_without_changing::<Kv>();
    reads_observe_without_changing::<Counter>();
    reads_observe_without_changing::<Lock>();
}
