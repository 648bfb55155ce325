//! Request statistics, from which a sweep learns whether the system did anything. Jepsen's `stats` checker is the model.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use sim_engine::{
    check::linearizability::StateMachine as _,
    platform::kernel::Usage,
    record::{
        history::{Outcome, RecordedOperation},
        tally::Tally,
    },
    run::clients::AUDITOR,
    util::sort,
};

use super::requests::{SAMPLES, changes, kinds};
use crate::node::{
    boxed_spec::{BoxedState, BoxedValue, SpecType},
    scenario::Call,
};

/// The prefixes under which a tally counts the runs that could have shown a case, and those that did.
const TRIED: &str = "runs that tried: ";
const SHOWN: &str = "runs that showed: ";
/// The prefixes under which a tally counts the runs with a timer of up to some milliseconds, those with an outage of at least
/// some, and those in which some node served a final request.
const TIMER: &str = "runs with a timer, in ms: ";
const OUTAGE: &str = "runs with an outage, in ms: ";
const SERVED: &str = "runs with a final request served by: ";
/// The name under which a tally counts the runs that used streams.
const STREAMS: &str = "runs with streams";
/// The length, in milliseconds, up to which timers are not counted. The faults of any sweep outlast them.
const SHORT_TIMER_MS: u64 = 512;

/// The case in which a response differs from that of the initial state.
pub(crate) const OBSERVED_WRITE: &str = "a read observes a write";

/// The suffix of a case whose absence is only listed, because such a request may be rejected, or wait as on an empty queue.
pub(crate) const WITHOUT_EFFECT: &str = " gets a reply if it has no effect";

/// Returns the case in which a kind of request succeeds.
pub(crate) fn success(kind: &str, is_after_restart: bool) -> String {
    let when = if is_after_restart { " after every node has restarted" } else { "" };
    format!("{kind} succeeds{when}")
}

/// Counts the cases of one run. `restarted` is the time by which every node had restarted.
pub(crate) fn count(
    spec: &SpecType,
    history: &[RecordedOperation<Call, BoxedValue>],
    restarted: Option<Duration>,
    tally: &mut Tally,
) {
    let audit = history.iter().filter(|op| op.client == AUDITOR && op.outcome.answer().is_some());
    for node in sort::set(audit.map(|op| op.node)) {
        tally.add_checks(format!("{SERVED}{node}"), 1);
    }

    // A placeholder specification may panic.
    let _ = catch_unwind(AssertUnwindSafe(|| count_cases(spec, history, restarted, tally)));
}

/// Counts which cases a run has tried, and which of them it has shown.
fn count_cases(
    spec: &SpecType,
    history: &[RecordedOperation<Call, BoxedValue>],
    restarted: Option<Duration>,
    tally: &mut Tally,
) {
    // The state that the requests so far would leave if they ran one by one, in the order of their starts.
    let mut state = spec.initial_state.map(|create| create());
    let kinds = kinds(history.iter().map(|op| &op.action.0));
    let all = || history.iter().zip(kinds.iter().map(|kind| &**kind));

    // Whether each kind has succeeded, under faults and after the restarts, and got a reply where it had no effect.
    let mut successes = BTreeMap::<_, bool>::new();
    let mut without_effect = BTreeMap::<_, bool>::new();
    for (op, kind) in all().filter(|(op, _)| op.outcome != Outcome::Failed("node down")) {
        let request = &op.action.0;
        let response = op.outcome.answer();
        let invoked = Duration::from_micros(op.invoked_us);

        // By then a kind may be rightly refused for good, like the write of a write-once register.
        let kind_can_change = |state: &BoxedState| {
            let similar = all().filter(|(_, other_kind)| *other_kind == kind);
            similar.take(SAMPLES as usize).any(|(other, _)| changes(state, &other.action.0))
        };
        let is_after_restart = restarted.is_some_and(|at| at < invoked)
            && (response.is_some()
                || request.is_read_only()
                || state.as_ref().is_some_and(kind_can_change));

        if let Some(state) = state.as_mut().filter(|_| !matches!(op.outcome, Outcome::Failed(_))) {
            // The state is copied only until the kind has shown this case.
            let is_shown = without_effect.get(kind) == Some(&true);
            let before = (!request.is_read_only() && !is_shown).then(|| state.clone());
            let is_expected = state.apply_and_compare(request, response);
            if before.is_some_and(|before| before == *state) {
                without_effect.insert(kind, is_expected);
            }
        }

        // A system that serves only once the faults have healed has not been tested under them.
        if op.client != AUDITOR {
            *successes.entry((kind, false)).or_default() |= response.is_some();
        }
        if is_after_restart {
            *successes.entry((kind, true)).or_default() |= response.is_some();
        }
    }

    // This may panic, so it precedes the counting: a run counts all of its cases or none.
    let observed = observes_write(spec, history);

    let mut count_case = |case: &str, is_shown: bool| {
        tally.add_checks(format!("{TRIED}{case}"), 1);
        tally.add_checks(format!("{SHOWN}{case}"), u64::from(is_shown));
    };
    for ((kind, is_after_restart), is_shown) in successes {
        count_case(&success(kind, is_after_restart), is_shown);
    }
    for (kind, is_shown) in without_effect {
        count_case(&format!("{kind}{WITHOUT_EFFECT}"), is_shown);
    }
    if let Some(is_shown) = observed {
        count_case(OBSERVED_WRITE, is_shown);
    }
}

/// Returns whether a response depends on a write, or `None` if none would in a sequential run.
fn observes_write(
    spec: &SpecType,
    history: &[RecordedOperation<Call, BoxedValue>],
) -> Option<bool> {
    let initial = spec.initial_state?();
    let mut sequential = initial.clone();
    let mut result = None;

    for op in history {
        let Some(response) = op.outcome.answer() else { continue };
        let mut state = initial.clone();
        let first = state.apply(&op.action.0);
        let expected = sequential.apply(&op.action.0);

        // Only a read counts: a request that leaves the initial state as it is.
        if state != initial {
            continue;
        }
        if *response != first {
            return Some(true);
        }
        if expected != first {
            result = Some(false);
        }
    }
    result
}

/// Returns each case of a sweep, with the number of runs that tried it and of those that showed it.
pub(crate) fn cases(tally: &Tally) -> BTreeMap<&str, (u64, u64)> {
    let mut cases = BTreeMap::<_, (u64, u64)>::new();
    for (name, count) in tally.checks() {
        if let Some(case) = name.strip_prefix(TRIED) {
            let (tried, _) = cases.entry(case).or_default();
            *tried = count;
        } else if let Some(case) = name.strip_prefix(SHOWN) {
            let (_, shown) = cases.entry(case).or_default();
            *shown = count;
        }
    }
    cases
}

/// Counts the timers and the streams of one run.
pub(super) fn count_usage(usage: Usage, tally: &mut Tally) {
    for length_ms in usage.timers.iter().filter(|length_ms| *length_ms > SHORT_TIMER_MS) {
        tally.add_checks(format!("{TIMER}{length_ms}"), 1);
    }
    if usage.has_streams {
        tally.add_checks(STREAMS, 1);
    }
}

/// Counts the longest outage of one run, rounded down to a power of two of milliseconds.
pub(super) fn count_outage(length: Duration, tally: &mut Tally) {
    if let Some(exponent) = length.as_millis().checked_ilog2() {
        tally.add_checks(format!("{OUTAGE}{}", 1_u64 << exponent), 1);
    }
}

fn numbers<'a>(tally: &'a Tally, prefix: &'a str) -> impl Iterator<Item = u64> + 'a {
    tally.checks().filter_map(move |(name, _)| name.strip_prefix(prefix)?.parse().ok())
}

/// Iterates over the lengths of the nodes' long timers, each rounded up to a power of two of milliseconds.
pub(crate) fn timers_ms(tally: &Tally) -> impl Iterator<Item = u64> {
    numbers(tally, TIMER)
}

/// Returns the length of the longest outage, rounded down to a power of two of milliseconds.
pub(crate) fn longest_outage_ms(tally: &Tally) -> u64 {
    numbers(tally, OUTAGE).max().unwrap_or(0)
}

/// Returns whether a node has served a final request in any run.
pub(crate) fn has_served(tally: &Tally, node: u32) -> bool {
    numbers(tally, SERVED).any(|served| served == u64::from(node))
}

/// Returns whether any run has used a stream.
pub(crate) fn has_streams(tally: &Tally) -> bool {
    tally.checks().any(|(name, _)| name == STREAMS)
}

/// Returns whether a tally's check is one of these statistics.
pub(crate) fn is_statistic(name: &str) -> bool {
    [TRIED, SHOWN, TIMER, OUTAGE, SERVED, STREAMS].iter().any(|prefix| name.starts_with(prefix))
}
