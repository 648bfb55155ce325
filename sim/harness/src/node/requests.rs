//! The kinds of request of a specification, and the final requests that show whether a cluster serves.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use crate::{
    check::spec::Spec,
    util::{random::Random, text::abridged, variants},
};

/// The number of generated requests from which the kinds and the states of a specification are sampled.
pub(super) const SAMPLES: u64 = 64;

/// Returns the kind of a request: the name of its first variant.
pub(super) fn kind<S: Spec>(request: &S::Request) -> String {
    let path = std::any::type_name::<S::Request>().split('<').next().unwrap_or_default();
    let (type_name, text) = (path.rsplit(':').next(), abridged(request, 200));
    variants::names(&text).find(|name| Some(*name) != type_name).unwrap_or("request").into()
}

/// Returns the final reads, or a generated request if the specification has none. The run has `used` unique values.
pub(crate) fn final_reads<S: Spec>(seed: u64, used: u64, rejected: &[&str]) -> Vec<S::Request> {
    let mut requests = S::final_reads();
    if requests.is_empty() {
        requests.push(S::generate(&mut Random::new(seed, "audit"), used + 1));
    }
    requests.retain(|request| !rejected.contains(&&*kind::<S>(request)));
    requests
}

/// Returns a write of each kind that the system has no reason to refuse: it is not among the `rejected`, and changes every
/// sampled state. A compare-and-set does not. The run has `used` unique values.
pub(crate) fn final_writes<S: Spec>(seed: u64, used: u64, rejected: &[&str]) -> Vec<S::Request> {
    let (mut random, mut kinds, mut sample) =
        (Random::new(seed, "final writes"), BTreeMap::new(), Vec::new());
    for index in 0..SAMPLES {
        sample.push(S::generate(&mut random, 1 + index % used.max(1)));
        let request = S::generate(&mut random, used + 2 + kinds.len() as u64);
        kinds.entry(kind::<S>(&request)).or_insert(request);
    }
    kinds.retain(|kind, write| {
        !rejected.contains(&kind.as_str()) && always_changes::<S>(write, sample.iter())
    });
    kinds.into_values().collect()
}

/// Returns whether `write` would change each state that `requests` lead through.
pub(crate) fn always_changes<'a, S: Spec>(
    write: &S::Request,
    mut requests: impl Iterator<Item = &'a S::Request>,
) -> bool {
    let mut state = S::default();
    let check = || {
        changes(&state, write)
            && requests.all(|request| {
                state.apply(request);
                changes(&state, write)
            })
    };
    // The placeholder specification of a test that does not check linearizability may panic.
    catch_unwind(AssertUnwindSafe(check)).unwrap_or(false)
}

pub(super) fn changes<S: Spec>(state: &S, request: &S::Request) -> bool {
    let mut after = state.clone();
    after.apply(request);
    after != *state
}
