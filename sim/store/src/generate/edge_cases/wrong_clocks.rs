//! Several clocks share one error while the cluster holds values with a TTL: those of a minority, of a zone, or of joiners.
//!
//! A node with a wrong clock may hear mostly from its like, as it does if they are close to it. So most seeds let those
//! nodes reach only enough others to make a majority. In the other seeds, a joiner with the same error would complete it.
//!
//! A value that is repeated in a `pick` is more likely.

use kv::core::quorum::Level;
use sim_engine::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};

use crate::{
    generate::{draft::Draft, workload::unused_client, zones},
    scenario::{
        Action, ChangeAsked, ChangeKind, Operation, Scenario,
        reconfiguration::{Reconfiguration, ReconfigurationKind},
    },
};

const HOUR_MS: i64 = 3_600_000;
const ERRORS: [ClockError; 5] = [
    ClockError { by_ms: HOUR_MS, at_ms: ERROR_AT_MS },
    ClockError { by_ms: HOUR_MS, at_ms: ERROR_AT_MS },
    ClockError { by_ms: 60_000, at_ms: ERROR_AT_MS },
    // Clocks that are behind can expire nothing, but must not keep the others from serving.
    ClockError { by_ms: -HOUR_MS, at_ms: ERROR_AT_MS },
    // No journal exposes a clock that is behind from the start, so it wins a tie. Its expiry times would have passed already.
    ClockError { by_ms: -HOUR_MS, at_ms: 0 },
];
/// The TTL of the values. It outlasts the run, and every error that is ahead exceeds it.
const TTL_MS: u64 = 50_000;
/// Enough keys for most members of the largest cluster to hold one.
const KEYS: u32 = 8;
/// The ring needs enough slots for the tokens of that cluster.
const SLOTS: u16 = 256;

/// By this time the nodes have measured each other's clocks, and a new cluster has its zones.
const WRITES_AT_MS: u64 = 500;
const ERROR_AT_MS: u64 = 1_000;
/// The end of the error. A node measures the other clocks again within a second.
const CORRECTED_AT_MS: u64 = 3_500;
/// The time over which the requests of one group are spread.
const GROUP_MS: u64 = 200;

/// The error of the wrong clocks, and the time at which it begins.
#[derive(Clone, Copy)]
struct ClockError {
    by_ms: i64,
    at_ms: u64,
}

/// The nodes whose clocks are wrong.
#[derive(Clone, Copy, PartialEq)]
enum Victims {
    /// The largest minority of the members, drawn at random.
    Minority,
    /// One zone of three.
    Zone,
    /// Such a minority, and more joiners than the cluster has members.
    Joiners,
}

/// Generates the scenario of a seed.
pub(super) fn scenario(seed: u64) -> Scenario {
    let random = &mut Random::new(seed, "wrong clocks");
    let victims = pick(&[Victims::Minority, Victims::Zone, Victims::Joiners], random);
    let mut scenario = quiet_cluster(seed, victims, random);
    let nodes = scenario.cluster.nodes;
    let error = pick(&ERRORS, random);

    let mut wrong = match victims {
        Victims::Minority | Victims::Joiners => draw_minority(nodes, random),
        Victims::Zone => add_zones(&mut scenario, random),
    };
    if victims == Victims::Joiners {
        wrong.extend(add_joiners(&mut scenario, nodes + 1));
    } else if random.random_bool(0.7) {
        let side = smallest_majority_with(&wrong, nodes);
        add_fault(&mut scenario, error, FaultKind::Partition(side));
    } else {
        wrong.extend(add_joiners(&mut scenario, 1));
    }
    for node in &wrong {
        add_fault(&mut scenario, error, FaultKind::ClockJump(*node, error.by_ms * 1_000));
    }

    add_requests(&mut scenario, &wrong, random);
    scenario
}

/// Draws a cluster without faults or clients.
fn quiet_cluster(seed: u64, victims: Victims, random: &mut Random) -> Scenario {
    let sizes: &[u32] = match victims {
        Victims::Minority => &[5, 5, 8, 9, 15],
        Victims::Zone => &[6, 9, 15],
        Victims::Joiners => &[1, 2, 3, 3],
    };
    let mut draft = Draft::quiet(seed, random);
    draft.cluster.nodes = pick(sizes, random);
    draft.cluster.slots = SLOTS;
    // The default bounds let a ring of this size change in time.
    draft.cluster.config.bounds = Default::default();

    let mut scenario = draft.finish(random);
    scenario.faults.clear();
    scenario
}

fn draw_minority(nodes: u32, random: &mut Random) -> Vec<u32> {
    let mut members = Vec::from_iter(1..=nodes);
    let mut draw = |_| members.swap_remove(random.random_range(0..members.len()));
    (0..(nodes - 1) / 2).map(&mut draw).collect()
}

/// Gives the cluster three zones, and returns the members of one.
fn add_zones(scenario: &mut Scenario, random: &mut Random) -> Vec<u32> {
    let nodes = scenario.cluster.nodes;
    let sites = zones::sites(nodes, 3, random);
    let members = sites.zone_of(1, nodes);

    let kind = ReconfigurationKind::Rebalance(sites);
    scenario.cluster.tuning.reconfigurations.push(Reconfiguration { at_ms: 0, kind });
    members
}

/// Lets nodes join once their clocks are wrong, and returns them.
fn add_joiners(scenario: &mut Scenario, count: u32) -> Vec<u32> {
    let nodes = scenario.cluster.nodes;
    let joiners = Vec::from_iter(nodes + 1..=nodes + count);

    let join = ChangeAsked { at_ms: ERROR_AT_MS + 1, kind: ChangeKind::Join };
    scenario.changes = vec![join; joiners.len()];
    joiners
}

fn smallest_majority_with(wrong: &[u32], nodes: u32) -> Vec<u32> {
    let correct = (1..=nodes).filter(|node| !wrong.contains(node));
    wrong.iter().copied().chain(correct).take(nodes as usize / 2 + 1).collect()
}

/// Adds a fault that lasts as long as the error.
fn add_fault(scenario: &mut Scenario, ClockError { at_ms, .. }: ClockError, kind: FaultKind) {
    scenario.faults.push(Fault { at_ms, for_ms: CORRECTED_AT_MS - at_ms, kind });
}

/// Writes the values early, writes through the wrong clocks late in the error, and reads the values after it.
fn add_requests(scenario: &mut Scenario, wrong: &[u32], random: &mut Random) {
    let members = Vec::from_iter(1..=scenario.cluster.nodes);
    let mut request = |nodes: &[u32], at_ms: u64, action| {
        let client = unused_client(&scenario.operations);
        let after_us = at_ms * 1_000 + random.random_range(0..GROUP_MS * 1_000);
        scenario.operations.push(Operation { client, after_us, node: pick(nodes, random), action });
    };

    for number in 0..KEYS {
        let key = format!("ttl {number}");
        let put = Action::PutFor(key.clone(), format!("value {number}"), TTL_MS, Level::Quorum);
        request(&members, WRITES_AT_MS, put);

        let late_key = format!("late {number}");
        let late_value = format!("write {number}");
        let put = if number % 2 == 0 {
            Action::Put(late_key, late_value, Level::One)
        } else {
            Action::PutFor(late_key, late_value, TTL_MS, Level::One)
        };
        request(wrong, CORRECTED_AT_MS - 2 * GROUP_MS, put);

        request(&members, CORRECTED_AT_MS + GROUP_MS, Action::Get(key, Level::Quorum));
    }
    scenario.heal_at_ms = CORRECTED_AT_MS + 3 * GROUP_MS;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::fault_budget::unfair;

    #[test]
    fn wrong_clocks_stay_within_the_fault_budget() {
        for seed in 0..200 {
            assert_eq!(unfair(&scenario(seed)), None, "seed {seed}");
        }
    }
}
