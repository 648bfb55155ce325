//! The kinds of request of a specification, and the final requests that show whether a cluster serves.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use rustc_hash::FxHashMap;
use sim_engine::{
    check::linearizability::StateMachine as _,
    util::{random::Random, text::abridged, variants},
};

use crate::node::{
    boxed_spec::{BoxedRequest, BoxedState, SpecType},
    scenario::Scenario,
};

/// The number of generated requests from which the kinds and the states of a specification are sampled.
pub(super) const SAMPLES: u64 = 64;

/// Returns the kind of a request: the name of its first variant.
pub(crate) fn kind(request: &BoxedRequest) -> String {
    let path = request.type_name().split('<').next().unwrap_or_default();
    let type_name = path.rsplit(':').next();
    let text = abridged(request, 200);
    variants::names(&text).find(|name| Some(*name) != type_name).unwrap_or("request").into()
}

/// Returns the kind of each request. Formatting is slow, so equal requests share it.
pub(super) fn kinds<'a>(requests: impl Iterator<Item = &'a BoxedRequest>) -> Vec<Rc<str>> {
    let mut known = FxHashMap::<_, Rc<str>>::default();
    requests
        .map(|request| known.entry(request).or_insert_with(|| kind(request).into()).clone())
        .collect()
}

/// Returns the final reads, or a generated request if the specification has none. The run has `used` unique values.
pub(crate) fn final_reads(
    spec: &SpecType,
    seed: u64,
    used: u64,
    rejected: &[&str],
) -> Vec<BoxedRequest> {
    let mut requests = (spec.final_reads)();
    if requests.is_empty() && spec.own_operations.is_empty() {
        requests.push((spec.generate)(&[], &mut Random::new(seed, "audit"), used + 1));
    }
    requests.retain(|request| !rejected.contains(&&*kind(request)));
    requests
}

/// Returns a write of each kind that the system has no reason to refuse: it is not among the `rejected`, and changes every
/// sampled state. A compare-and-set does not. The run has `used` unique values.
pub(crate) fn final_writes(
    spec: &SpecType,
    seed: u64,
    used: u64,
    rejected: &[&str],
) -> Vec<BoxedRequest> {
    let mut random = Random::new(seed, "final writes");
    let mut kinds = BTreeMap::new();
    let mut sample = Vec::new();
    for index in 0..SAMPLES {
        sample.push((spec.generate)(&[], &mut random, 1 + index % used.max(1)));
        // The sample reuses the values of the run. A candidate takes one beyond them, so that it writes a new one.
        let request = (spec.generate)(&[], &mut random, used + 2 + kinds.len() as u64);
        kinds.entry(kind(&request)).or_insert(request);
    }

    kinds.retain(|kind, write| {
        !rejected.contains(&kind.as_str()) && always_changes(spec, write, sample.iter())
    });
    kinds.into_values().collect()
}

/// Returns whether `write` would change each state that `requests` lead through.
pub(crate) fn always_changes<'a>(
    spec: &SpecType,
    write: &BoxedRequest,
    mut requests: impl Iterator<Item = &'a BoxedRequest>,
) -> bool {
    let Some(mut state) = spec.initial_state.map(|create| create()) else { return false };
    let check = || {
        changes(&state, write)
            && requests.all(|request| {
                state.advance(request);
                changes(&state, write)
            })
    };
    // The placeholder specification of a test that does not check linearizability may panic.
    catch_unwind(AssertUnwindSafe(check)).unwrap_or(false)
}

pub(super) fn changes(state: &BoxedState, request: &BoxedRequest) -> bool {
    let mut after = state.clone();
    after.advance(request);
    after != *state
}

/// The maximum number of final reads of keys that have rotated.
const MAX_FURTHER_READS: usize = 40;

/// Returns reads of the keys that a scenario writes beyond those of the workload's final reads, or an even sample of them.
pub(super) fn further_reads(scenario: &Scenario) -> Vec<BoxedRequest> {
    if !scenario.cluster.thorough_reads {
        return Vec::new();
    }

    let checks = &scenario.cluster.checks;
    let usual = (checks.spec().final_reads)();
    let mut reads = Vec::new();
    for read in scenario.operations.iter().filter_map(|it| (checks.spec().read_back)(&it.action.0))
    {
        if !usual.contains(&read)
            && !reads.contains(&read)
            && !checks.rejected.contains(&&*kind(&read))
        {
            reads.push(read);
        }
    }

    let stride = reads.len().div_ceil(MAX_FURTHER_READS).max(1);
    reads.into_iter().step_by(stride).collect()
}
