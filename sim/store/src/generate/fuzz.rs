//! The plans of the `cluster` fuzzer: a seed of any kind that the default mix has, with the harness's edits.
//!
//! An input selects a seed, and then a series of *edits* to its plan, such as a further operation or ring
//! change.

use kv::core::quorum::Level;
use sim_engine::{
    Random,
    low_level::{
        aimed,
        fuzz::{Generator, decode},
        swarm::pick,
    },
};
use strum::VariantArray as _;

use super::{
    Fixed,
    conditional::{VALUE_STEP, Workload},
    dense,
    fault_budget::is_fair,
    focus,
};
use crate::scenario::{
    Action, ChangeKind, ChangeName, Cluster, Plan, World, conditional::is_conditional_key,
};

/// The values that edits write to keys of conditional commands lie above those of any seed.
const FIRST_NUMBER: i64 = 100_000_000;
/// The share of the plans for bare nodes that get aimed faults: those that strike right after a rare step.
const AIMED_SHARE: f64 = 0.2;

/// Decodes any bytes into a plan within the fault budget. If it names full servers as its world, it has yet to be adapted to them.
pub(crate) fn plan(input: &[u8]) -> Plan {
    decode(&Plans, input)
}

/// The store's part of decoding: it supplies the plan of a seed, and what the edits insert.
struct Plans;

impl Generator for Plans {
    type Cluster = Cluster;
    type Action = Action;
    type Change = ChangeKind;

    fn plan(&self, seed: u64) -> Plan {
        let random = &mut Random::new(seed, "kind of scenario");
        // The slower a kind, the rarer it is: 60% are focused, 30% dense, 5% unfocused, and 5% for full servers.
        let percentile = random.random_range(0..100_u32);

        // Full servers exist only under madsim, and take no aimed faults.
        if percentile >= 95 {
            let mut scenario = focus::scenario(seed);
            if cfg!(madsim) {
                scenario.cluster.world = World::Full;
            }
            return scenario.into();
        }

        let scenario = match percentile {
            0..60 => focus::scenario(seed),
            60..90 => dense::scenario(seed),
            _ => super::scenario(seed, &Fixed::default()),
        };

        if random.random_bool(AIMED_SHARE) { aimed::plan(scenario) } else { scenario.into() }
    }

    /// Draws an action on the key of `neighbor`. The number of the edit makes its value unique.
    fn action(&self, neighbor: &Action, edit: u32, random: &mut Random) -> Action {
        let key = neighbor.key().to_string();
        if is_conditional_key(&key) {
            let unique = FIRST_NUMBER + VALUE_STEP * i64::from(edit);
            let workload = pick(&[Workload::Lock, Workload::Mixed(Level::Linearizable)], random);
            // A compare-and-set expects the value of the previous edit.
            let mut last_set = unique - VALUE_STEP;
            let (op, level) = workload.draw(unique, &mut last_set, random);
            return op.to_action(key, level);
        }

        let value = format!("edit{edit}");
        let any_level = pick(&Level::EVERY, random);
        let level = pick(&[neighbor.level(), any_level], random);

        // Each value of the roll stands for an eighth of the actions.
        let roll = random.random_range(0..8_u32);
        match roll {
            0 | 1 => Action::Put(key, value, level),
            2 => {
                let ttl_ms = pick(&[1, 50, 500], random);
                Action::PutFor(key, value, ttl_ms, level)
            }
            3 | 4 => Action::Delete(key, level),
            5 => Action::List(key),
            _ => Action::Get(key, level),
        }
    }

    fn change(&self, node: u32, random: &mut Random) -> Option<ChangeKind> {
        Some(match pick(ChangeName::VARIANTS, random) {
            ChangeName::Join => ChangeKind::Join,
            ChangeName::Leave => ChangeKind::Leave(node),
            ChangeName::Kill => ChangeKind::Kill(node),
            ChangeName::Replace => ChangeKind::Replace(node),
            ChangeName::KillJoiner => ChangeKind::KillJoiner,
            ChangeName::Accuse => ChangeKind::Accuse(node),
            ChangeName::Cancel => ChangeKind::Cancel,
            ChangeName::Client => ChangeKind::Client(node),
        })
    }

    fn is_within_budget(&self, plan: &Plan) -> bool {
        // Full servers run only a plan's scenario.
        is_fair(plan) && !(plan.cluster.world == World::Full && plan.is_extended())
    }
}
