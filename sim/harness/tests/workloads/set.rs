//! The checker of sets.

use std::collections::BTreeSet;

use harness::{
    Random, RecordedOperation,
    low_level::history::AUDITOR,
    workload::{OperationOf, Set, SetRequest, SetResponse},
};

use super::{
    MALFORMED, PASS, Verdicts, audit, failed, has_failed, ok, precedes, random_operation,
    sequential, unknown, verdict,
};

type Operation = OperationOf<Set>;

fn add(element: u64) -> Operation {
    ok(SetRequest::Add(element), SetResponse::Added)
}

fn remove(element: u64) -> Operation {
    ok(SetRequest::Remove(element), SetResponse::Removed)
}

fn read(elements: &[u64]) -> Operation {
    ok(SetRequest::Read, SetResponse::Elements(elements.iter().copied().collect()))
}

fn check(history: impl IntoIterator<Item = Operation>) -> &'static str {
    verdict(&Set::default(), &sequential(history))
}

#[test]
fn final_read_finds_lost_and_resurrected_elements() {
    assert_eq!(check([add(1), audit(read(&[]))]), "lost element");
    assert_eq!(check([add(1), failed(SetRequest::Remove(1)), audit(read(&[]))]), "lost element");
    assert_eq!(check([unknown(SetRequest::Add(1)), read(&[1]), audit(read(&[]))]), "lost element");
    assert_eq!(check([add(1), remove(1), audit(read(&[1]))]), "resurrected element");
    assert_eq!(check([add(1), audit(failed(SetRequest::Read))]), PASS);
}

#[test]
fn element_without_an_earlier_add_is_invented() {
    assert_eq!(check([read(&[1])]), "invented element");
    assert_eq!(check([remove(1)]), "invented element");
    assert_eq!(check([failed(SetRequest::Add(1)), read(&[1])]), "invented element");
    assert_eq!(check([read(&[1]), add(1)]), "invented element");
}

#[test]
fn stale_reads_are_an_option() {
    for history in [sequential([add(1), read(&[])]), sequential([add(1), remove(1), read(&[1])])] {
        assert_eq!(verdict(&Set::default(), &history), PASS);
        assert_eq!(verdict(&Set::default().stale_reads(false), &history), "stale read");
    }
}

#[test]
fn concurrent_or_unobserving_remove_resolves_either_way() {
    for elements in [&[][..], &[1]] {
        let last = || RecordedOperation { invoked: 8, returned: Some(9), ..audit(read(elements)) };
        assert_eq!(verdict(&Set::default(), &[add(1), remove(1), last()]), PASS);
        assert_eq!(check([add(1), ok(SetRequest::Remove(1), SetResponse::Absent), last()]), PASS);
        assert_eq!(check([add(1), unknown(SetRequest::Remove(1)), last()]), PASS);
    }
}

#[test]
fn malformed_set_histories_are_rejected() {
    assert_eq!(check([add(1), add(1)]), MALFORMED);
    assert_eq!(check([ok(SetRequest::Read, SetResponse::Added)]), MALFORMED);
    assert_eq!(verdict(&Set::default(), &[RecordedOperation { invoked: 2, ..add(1) }]), MALFORMED);
}

fn has(operation: &Operation, element: u64) -> Option<bool> {
    match operation.outcome.answer()? {
        SetResponse::Elements(elements) => Some(elements.contains(&element)),
        SetResponse::Removed if operation.action == SetRequest::Remove(element) => Some(true),
        _ => None,
    }
}

/// Returns whether some set of operations that `observer` saw explains its answer about an element.
fn has_view(history: &[Operation], observer: &Operation, element: u64, is_fresh: bool) -> bool {
    let Some(is_present) = has(observer, element) else { return true };
    let add = history.iter().find(|operation| operation.action == SetRequest::Add(element));
    let is_confirmed = history.iter().any(|other| {
        let is_read = other.action == SetRequest::Read && has(other, element) == Some(true);
        (is_read || other.action == SetRequest::Add(element)) && precedes(other, observer)
    });

    let updates: Vec<_> = history
        .iter()
        .filter(|update| matches!(update.action, SetRequest::Add(e) | SetRequest::Remove(e) if e == element))
        .collect();
    (0..1_u32 << updates.len()).any(|view| {
        let mut is_added = false;
        let mut is_removed = false;
        for (bit, update) in updates.iter().enumerate() {
            let is_add = update.action == SetRequest::Add(element);
            let is_binding = has(update, element) == Some(true)
                && add.is_some_and(|add| precedes(add, update))
                && precedes(update, observer);
            let is_required = is_fresh && if is_add { is_confirmed } else { is_binding };
            let is_possible = !has_failed(update) && Some(update.invoked) <= observer.returned;

            let is_seen = view >> bit & 1 == 1;
            if (is_seen && !is_possible) || (!is_seen && is_required) {
                return false;
            }
            is_added |= is_seen && is_add;
            is_removed |= is_seen && !is_add;
        }
        is_present == (is_added && !is_removed)
    })
}

fn generate(random: &mut Random) -> Vec<Operation> {
    let mut set = BTreeSet::new();
    let mut unused = 0..2;
    let mut history = Vec::new();

    for position in 0..random.random_range(2..=7_u64) {
        let element = random.random_range(0..2_u64);
        let choice = random.random_range(0..4_u32);

        if choice < 2
            && let Some(element) = unused.next()
        {
            set.insert(element);
            let request = SetRequest::Add(element);
            history.push(random_operation(random, position, request, SetResponse::Added));
        } else if choice == 2 {
            let response =
                if set.remove(&element) { SetResponse::Removed } else { SetResponse::Absent };
            history.push(random_operation(random, position, SetRequest::Remove(element), response));
        } else {
            let flipped = random.random_bool(0.3).then_some(element).into_iter().collect();
            let response = SetResponse::Elements(&set ^ &flipped);
            let read = random_operation(random, position, SetRequest::Read, response);
            history.push(if random.random_bool(0.5) { audit(read) } else { read });
        }
    }
    history
}

#[test]
fn set_verdicts_agree_with_brute_force() {
    for stale_reads in [false, true] {
        let mut verdicts = Verdicts::default();
        for seed in 0..10_000 {
            let history = generate(&mut Random::new(seed, "set"));
            let is_legal = history.iter().all(|observer| {
                let is_read = observer.action == SetRequest::Read;
                let is_fresh = is_read && (observer.client == AUDITOR || !stale_reads);
                (0..2).all(|element| has_view(&history, observer, element, is_fresh))
            });

            let verdict = verdict(&Set::default().stale_reads(stale_reads), &history);
            verdicts.record(verdict, is_legal, &history);
        }

        let mut expected = vec![PASS, "lost element", "resurrected element", "invented element"];
        expected.extend((!stale_reads).then_some("stale read"));
        verdicts.assert_are(&expected);
    }
}
