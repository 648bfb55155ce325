//! Scenario mutation and crossover: mixes parts of two scenarios, and aligns faults with other events in time.
//!
//! No search of the harness uses it, because it finds bugs no sooner than fresh scenarios do.

use super::shrink::Shrinkable;
use crate::{input::scenario::Operation, interface::system::ScenarioOf, util::random::Random};

/// The number of attempts at a valid child, before falling back to the parent with a new seed.
const MAX_ATTEMPTS: usize = 20;

/// A system whose scenarios can be mutated and crossed over.
pub trait Breedable: Shrinkable {
    /// Makes the value that an action writes unique, using the operation's `number`, if the system requires that.
    fn make_unique(action: &mut Self::Action, number: usize) {
        let _ = (action, number);
    }
}

/// Returns a mutation of `one` that may include parts of `other`.
pub fn breed<S: Breedable>(
    one: &ScenarioOf<S>,
    other: &ScenarioOf<S>,
    random: &mut Random,
) -> ScenarioOf<S> {
    for _ in 0..MAX_ATTEMPTS {
        let mut child = one.clone();
        for _ in 0..random.random_range(1..4_u32) {
            change::<S>(&mut child, other, random);
        }

        for (number, operation) in child.operations.iter_mut().enumerate() {
            S::make_unique(&mut operation.action, number);
        }
        if child.check().is_ok() && S::is_fair(&child) {
            return child;
        }
    }

    let mut child = one.clone();
    child.seed = random.random_range(0..u64::MAX);
    child
}

/// Applies one random mutation.
fn change<S: Breedable>(child: &mut ScenarioOf<S>, other: &ScenarioOf<S>, random: &mut Random) {
    match random.random_range(0..10_u32) {
        // Change only the seed, which mostly changes the order of messages.
        0 | 1 => child.seed = random.random_range(0..u64::MAX),
        2 => mix(&mut child.faults, &other.faults, random),
        3 => mix(&mut child.changes, &other.changes, random),
        4 => child.network = other.network.clone(),
        5 => splice_operations::<S>(child, other, random),
        6 => child.cluster = other.cluster.clone(),
        7 | 8 => align_fault::<S>(child, random),
        _ => {
            // Speed the workload up, or slow it down.
            let quarters = [1, 2, 6, 8][random.random_range(0..4_usize)];
            for operation in &mut child.operations {
                operation.after_us = operation.after_us * quarters / 4;
            }
        }
    }

    child.changes.sort_by_key(|change| change.at_ms);
}

/// Keeps a random subset of `list`, and adds a random subset of `other`.
fn mix<T: Clone>(list: &mut Vec<T>, other: &[T], random: &mut Random) {
    let keep_probability = [0.5, 0.8, 1.0][random.random_range(0..3_usize)];
    list.retain(|_| random.random_bool(keep_probability));
    for item in other {
        if random.random_bool(0.5) {
            list.push(item.clone());
        }
    }
}

/// Replaces a suffix of the child's operations with a suffix of the other scenario's.
fn splice_operations<S: Breedable>(
    child: &mut ScenarioOf<S>,
    other: &ScenarioOf<S>,
    random: &mut Random,
) {
    let kept = random.random_range(0..=child.operations.len());
    child.operations.truncate(kept);

    let from = random.random_range(0..=other.operations.len());
    let nodes = child.operations.iter().map(|operation| operation.node).max().unwrap_or(1);
    let later = other.operations[from..].iter();
    child.operations.extend(later.map(|operation| Operation {
        node: 1 + (operation.node - 1) % nodes,
        ..operation.clone()
    }));
}

/// Moves a fault to start at, or just after, the start or end of a fault or the time of a change.
fn align_fault<S: Breedable>(child: &mut ScenarioOf<S>, random: &mut Random) {
    let faults = child.faults.iter().flat_map(|fault| [fault.at_ms, fault.at_ms + fault.for_ms]);
    let moments: Vec<u64> = faults.chain(child.changes.iter().map(|change| change.at_ms)).collect();
    if child.faults.is_empty() {
        return;
    }

    let at = moments[random.random_range(0..moments.len())] + random.random_range(0..100);
    let index = random.random_range(0..child.faults.len());
    child.faults[index].at_ms = at.min(child.heal_at_ms.saturating_sub(1));
}
