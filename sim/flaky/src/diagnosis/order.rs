//! The experiments on the other tests of a run.
//!
//! Most runners take a set of tests and the seed of a shuffle, but no order. So the search for a test that pollutes is a bisection by
//! chance: it runs half of the candidates with some shuffle, and if the failure stays, only those that have run before the victim
//! remain. iDFlakies (Lam et al., 2019) has the terms: a *victim* fails after its *polluter*, and a *brittle* test fails without
//! its *state-setter*.

use harness::{Random, low_level::text::count};

use super::lab::{Case, Condition, Lab};
use crate::{
    exec::runner::interface::{Order, Selection, Tests},
    plan::{Plan, Stalls},
    report::Cause,
    run::record::{Record, TestRun},
};

/// The draws with which a test alone must pass, before its failure is taken to need the others. A test that fails half of its runs
/// at random escapes them once in 16 times, and must then also fail all the draws below.
const ALONE_DRAWS: usize = 4;
/// A failure that needs stalls is rarer, and gets more draws, as far as they cost no more than this many of the failing run.
const MAX_ALONE_DRAWS: u64 = 64;
const ALONE_COST_FACTOR: u64 = 8;
/// The draws in which a failure must stay, to count as independent of them.
const ROBUST_DRAWS: usize = 3;
/// The runs in a row without progress after which a bisection ends. One succeeds with a chance of a quarter or more.
const MAX_FRUITLESS_RUNS: u32 = 24;
/// The number of tests beside the victim that are tried as its only partner, and the runs of all those pairs.
const MAX_PARTNERS: usize = 8;
const MAX_PAIR_RUNS: usize = 240;
/// The number of tests that a summary names.
const MAX_NAMED_TESTS: usize = 3;

/// Returns a plan with only the test of a case, if its runner can do that.
pub(super) fn alone(case: Case<'_>, plan: &Plan) -> Option<Plan> {
    let tests = Tests::Only(vec![case.selectable?.into()]);
    Some(plan.with_selection(Selection { tests, ..Selection::default() }))
}

fn has_others(record: &Record) -> bool {
    record
        .tests
        .iter()
        .filter(|(_, test)| {
            test.uptimes.end > test.uptimes.start || test.failure().is_some() || test.has_passed()
        })
        .count()
        > 1
}

/// Iterates over the single tests of the failing run, without the victim.
fn others_of<'a>(lab: &'a Lab<'_>) -> impl Iterator<Item = &'a (String, TestRun)> {
    let victim = lab.case.test.name();
    lab.record.tests.iter().filter(move |(name, _)| victim != Some(name))
}

/// Returns whether another test has run at the same time as the victim.
fn has_overlap(lab: &Lab<'_>) -> bool {
    let victim = lab.victim();
    others_of(lab).any(|(_, test)| {
        test.uptimes.start < victim.uptimes.end && victim.uptimes.start < test.uptimes.end
    })
}

/// Returns the tests that have ended before one has begun.
fn predecessors(record: &Record, name: &str) -> Vec<String> {
    let Some(position) = record.tests.iter().position(|(other, _)| other == name) else {
        return Vec::new();
    };
    let start = record.tests[position].1.uptimes.start;

    // A report that comes only in the end gives all tests one time, but keeps their order.
    let earlier = record.tests.iter().enumerate().filter(|(index, (_, test))| {
        (test.uptimes.end, *index) < (start, position)
            && (test.has_passed() || test.failure().is_some())
    });
    earlier.map(|(_, (name, _))| name.clone()).collect()
}

/// Looks for the failure in runs of the test alone, with other draws. Returns whether it has adopted one.
pub(super) fn isolate(lab: &mut Lab<'_>) -> bool {
    let Some(alone) = alone(lab.case, &lab.plan).filter(|_| has_others(&lab.record)) else {
        return false;
    };

    let draws = if alone.stalls == Stalls::None {
        ALONE_DRAWS
    } else {
        let of_others = lab.record.cost_of_tests();
        let cost =
            (lab.record.facts.cost + lab.victim().activity.cost).saturating_sub(of_others).max(1);
        (ALONE_COST_FACTOR * lab.record.facts.cost / cost).clamp(ALONE_COST_FACTOR, MAX_ALONE_DRAWS)
            as usize
    };

    (0..draws).any(|_| {
        // The many draws of stalls share one start.
        if alone.stalls != Stalls::None {
            let sibling = alone.sibling(lab.draw_seed());
            return lab.adopt(sibling);
        }

        // A clock at a boundary was chosen, and no draw would find it again.
        let mut plan = lab.redrawn(&alone);
        if !alone.clock.steps.is_empty() {
            plan.clock = alone.clock.clone();
        }
        lab.adopt(plan)
    })
}

/// Returns the condition on the other tests, if the failure has one.
pub(super) fn find_condition(lab: &mut Lab<'_>) -> Option<Condition> {
    if lab.plan.selection.side_by_side {
        let serial = Selection { side_by_side: false, ..lab.plan.selection.clone() };
        if !lab.adopt(lab.plan.with_selection(serial)) {
            return Some(find_partner(lab));
        }
    }

    // Go's parallel tests overlap in any plan.
    if lab.case.selectable.is_some() && has_overlap(lab) {
        return Some(find_partner(lab));
    }
    lab.adopt(
        lab.plan.with_selection(Selection { order: Order::Given, ..lab.plan.selection.clone() }),
    );

    let plan = lab.plan.clone();
    if plan.stalls != Stalls::None
        || plan.selection == lab.case.passing.selection
        || !lab.always_fails(&plan, ROBUST_DRAWS)
    {
        return None;
    }
    let Some(victim) = lab.case.selectable else {
        return Some(Condition::new(Cause::Order, "fails in some orders of the tests"));
    };
    if has_others(&lab.record) {
        Some(find_polluter(lab, victim))
    } else {
        find_state_setter(lab, victim)
    }
}

fn condition(lab: &Lab<'_>, words: &str, tests: &[String]) -> Condition {
    let other_tests = Vec::from_iter(
        tests.iter().take(MAX_PARTNERS).map(|test| lab.case.watcher.subject.prefixed(test)),
    );
    let named = if tests.len() > MAX_NAMED_TESTS {
        format!("{}, such as {}", count(tests.len(), "other test"), other_tests[0])
    } else {
        other_tests.join(" and ")
    };
    Condition { other_tests, ..Condition::new(Cause::Order, format!("{words} {named}")) }
}

fn find_polluter(lab: &mut Lab<'_>, victim: &str) -> Condition {
    let case = lab.case;
    let candidates = predecessors(&lab.record, victim);
    if candidates.is_empty() {
        return Condition::new(Cause::Order, "fails if other tests are loaded with it");
    }

    let plan = lab.plan.clone();
    let (plan, polluters) =
        bisect(lab, victim, plan, candidates, &|record| case.failed_in(record).is_some());
    lab.adopt(plan);
    condition(lab, "fails after", &polluters)
}

fn find_state_setter(lab: &mut Lab<'_>, victim: &str) -> Option<Condition> {
    let case = lab.case;
    let passes = |record: &Record| record.test(case.test).is_some_and(|test| test.has_passed());

    // A test that merely fails most of its runs would pass with the others only by luck.
    let mut passing = None;
    for _ in 0..ROBUST_DRAWS {
        let plan = lab.redrawn(&case.passing.with_stalls(Stalls::None));
        let record = lab.run(&plan).filter(passes)?;
        passing = Some((plan, predecessors(&record, victim)));
    }

    let (plan, candidates) = passing?;
    if candidates.is_empty() {
        return Some(Condition::new(Cause::Order, "fails unless other tests are loaded with it"));
    }
    let (_, setters) = bisect(lab, victim, plan, candidates, &passes);
    Some(condition(lab, "fails unless it runs after", &setters))
}

/// Reduces the tests before the victim, while its run keeps a property. Returns the last plan with that, and the tests that are left.
fn bisect(
    lab: &mut Lab<'_>,
    victim: &str,
    mut plan: Plan,
    mut candidates: Vec<String>,
    holds: &dyn Fn(&Record) -> bool,
) -> (Plan, Vec<String>) {
    let mut fruitless = 0;
    let mut is_exact = false;
    while !(is_exact && candidates.len() == 1)
        && fruitless < MAX_FRUITLESS_RUNS
        && !lab.is_cut_short()
    {
        // Many runners keep the order of a subset, so both halves first get the present one.
        let (first, second) = candidates.split_at(candidates.len() / 2);
        let mut random = Random::new(lab.draw_seed(), "bisection");
        let mut tests = match fruitless {
            _ if candidates.len() == 1 => candidates.clone(),
            0 => second.to_vec(),
            1 => first.to_vec(),
            _ => Vec::from_iter(candidates.iter().filter(|_| random.random_bool(0.75)).cloned()),
        };
        tests.push(victim.into());

        let keeps_order = fruitless < candidates.len().min(2) as u32
            || !lab.case.watcher.subject.abilities.shuffles;
        let order = if keeps_order {
            plan.selection.order
        } else {
            Order::Shuffled(random.random_range(1..1 << 31))
        };
        let tried = plan.with_selection(Selection {
            tests: Tests::Only(tests.clone()),
            order,
            side_by_side: false,
        });

        let earlier = lab.run(&tried).filter(holds).map(|record| predecessors(&record, victim));
        match earlier.filter(|earlier| {
            !earlier.is_empty() && (earlier.len() < candidates.len() || candidates.len() == 1)
        }) {
            Some(earlier) => {
                is_exact = earlier.len() + 1 == tests.len();
                candidates = earlier;
                plan = tried;
                fruitless = 0;
            }
            None => fruitless += 1,
        }
    }
    (plan, candidates)
}

/// Looks for one test beside which the victim fails. Each pair needs new draws, because its threads run in another order.
fn find_partner(lab: &mut Lab<'_>) -> Condition {
    let victim = lab.victim().uptimes.clone();
    let mut others = Vec::from_iter(others_of(lab).filter(|(_, test)| {
        test.uptimes.start <= victim.end && (test.has_passed() || test.failure().is_some())
    }));

    // Those that have run beside it come first, and then those that have ended just before.
    others.sort_by_key(|(_, test)| victim.start.saturating_sub(test.uptimes.end));
    let partners = Vec::from_iter(others.iter().take(MAX_PARTNERS).map(|(name, _)| name.clone()));

    if let Some(name) = lab.case.selectable {
        for partner in partners.iter().cycle().take(MAX_PAIR_RUNS) {
            let tests = Tests::Only(vec![partner.clone(), name.into()]);
            let is_pair = lab.record.tests.len() == 2;
            let pair = lab.redrawn(&lab.plan.with_tests(tests));
            if is_pair || lab.adopt(pair) {
                lab.adopt(lab.plan.with_stalls(Stalls::None));
                return condition(lab, "fails beside", std::slice::from_ref(partner));
            }
            if lab.is_cut_short() {
                break;
            }
        }
    }
    Condition::new(Cause::Order, "fails when tests run side by side")
}
