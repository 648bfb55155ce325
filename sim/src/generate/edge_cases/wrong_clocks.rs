//! Several clocks share one error while the cluster holds values with a TTL: those of a minority, of a zone, or of joiners.
//!
//! A node with a wrong clock may hear mostly from its like, as it does if they are close to it. So most seeds let those
//! nodes reach only enough others to make a majority. A value that is repeated in a `pick` is more likely.

use harness::{
    Random,
    low_level::{
        fault::{Fault, FaultKind},
        swarm::pick,
    },
};
use kv::core::quorum::Level;

use crate::{
    generate::{draft::Draft, workload::unused_client, zones},
    scenario::{
        Action, ChangeAsked, ChangeKind, Operation, TunedScenario,
        reconfiguration::{Reconfiguration, ReconfigurationKind},
    },
};

const HOUR_MS: i64 = 3_600_000;
/// The errors. Clocks that are behind can expire nothing, but must not keep the others from serving.
const ERRORS_MS: [i64; 4] = [HOUR_MS, HOUR_MS, 60_000, -HOUR_MS];
/// The TTL of the values. It outlasts the run, and every error that is ahead exceeds it.
const TTL_MS: u64 = 50_000;
/// Enough keys for most members of the largest cluster to hold one.
const KEYS: u32 = 8;
/// The ring needs enough slots for the tokens of that cluster.
const SLOTS: u16 = 256;

/// By this time the nodes have measured each other's clocks, and a new cluster has its zones.
const WRITES_AT_MS: u64 = 500;
const ERROR_AT_MS: u64 = 1_000;
/// The duration of the error. A node measures the other clocks again within a second.
const ERROR_DURATION_MS: u64 = 2_500;
/// The time over which the requests of one group are spread.
const GROUP_MS: u64 = 200;

/// The nodes whose clocks are wrong.
#[derive(Clone, Copy, PartialEq)]
enum Victims {
    /// The largest minority of the members, drawn at random.
    Minority,
    /// One zone of three.
    Zone,
    /// More joiners than the cluster has members.
    Joiners,
}

/// Generates the scenario of a seed.
pub(super) fn scenario(seed: u64) -> TunedScenario {
    let random = &mut Random::new(seed, "wrong clocks");
    let victims = pick(&[Victims::Minority, Victims::Zone, Victims::Joiners], random);
    let mut scenario = quiet_cluster(seed, victims, random);

    let wrong = match victims {
        Victims::Minority => draw_minority(scenario.cluster.nodes, random),
        Victims::Zone => add_zones(&mut scenario, random),
        Victims::Joiners => add_joiners(&mut scenario),
    };
    let by_us = pick(&ERRORS_MS, random) * 1_000;
    for node in &wrong {
        add_fault(&mut scenario, FaultKind::ClockJump(*node, by_us));
    }
    if victims != Victims::Joiners && random.random_bool(0.7) {
        let side = smallest_majority_with(&wrong, scenario.cluster.nodes);
        add_fault(&mut scenario, FaultKind::Partition(side));
    }

    add_requests(&mut scenario, &wrong, random);
    scenario
}

/// Draws a cluster without faults or clients.
fn quiet_cluster(seed: u64, victims: Victims, random: &mut Random) -> TunedScenario {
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
fn add_zones(scenario: &mut TunedScenario, random: &mut Random) -> Vec<u32> {
    let nodes = scenario.cluster.nodes;
    let sites = zones::sites(nodes, 3, random);
    let members = sites.zone_of(1, nodes);

    let kind = ReconfigurationKind::Rebalance(sites);
    scenario.cluster.tuning.reconfigurations.push(Reconfiguration { at_ms: 0, kind });
    members
}

/// Lets nodes join once their clocks are wrong, and returns them.
fn add_joiners(scenario: &mut TunedScenario) -> Vec<u32> {
    let nodes = scenario.cluster.nodes;
    let joiners = Vec::from_iter(nodes + 1..=2 * nodes + 1);

    let join = ChangeAsked { at_ms: ERROR_AT_MS + 1, kind: ChangeKind::Join };
    scenario.changes = vec![join; joiners.len()];
    joiners
}

fn smallest_majority_with(wrong: &[u32], nodes: u32) -> Vec<u32> {
    let correct = (1..=nodes).filter(|node| !wrong.contains(node));
    wrong.iter().copied().chain(correct).take(nodes as usize / 2 + 1).collect()
}

fn add_fault(scenario: &mut TunedScenario, kind: FaultKind) {
    scenario.faults.push(Fault { at_ms: ERROR_AT_MS, for_ms: ERROR_DURATION_MS, kind });
}

/// Writes the values before the error, writes through the wrong clocks during it, and reads the values after it.
fn add_requests(scenario: &mut TunedScenario, wrong: &[u32], random: &mut Random) {
    let members = Vec::from_iter(1..=scenario.cluster.nodes);
    let corrected_at_ms = ERROR_AT_MS + ERROR_DURATION_MS;
    let mut request = |nodes: &[u32], at_ms: u64, action| {
        let client = unused_client(&scenario.operations);
        let after_us = at_ms * 1_000 + random.random_range(0..GROUP_MS * 1_000);
        scenario.operations.push(Operation { client, after_us, node: pick(nodes, random), action });
    };

    for number in 0..KEYS {
        let key = format!("ttl {number}");
        let put = Action::PutFor(key.clone(), format!("value {number}"), TTL_MS, Level::Quorum);
        request(&members, WRITES_AT_MS, put);

        let put = Action::Put(format!("plain {number}"), format!("write {number}"), Level::One);
        request(wrong, corrected_at_ms - 2 * GROUP_MS, put);

        request(&members, corrected_at_ms + GROUP_MS, Action::Get(key, Level::Quorum));
    }
    scenario.heal_at_ms = corrected_at_ms + 3 * GROUP_MS;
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
