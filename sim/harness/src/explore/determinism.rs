//! The determinism check: a seed that runs twice must produce the same event log.

use crate::{
    check::violation::Violation,
    events::log::first_difference,
    run::{Verdict, property::Judged},
};

/// The property that is violated if two runs of one seed differ.
pub const DETERMINISM: &str = "determinism";
/// The number of pairs of runs in which to look for the first differing event.
const ATTEMPTS: usize = 5;
const CAUSES: &str = "The usual causes are random numbers from outside the harness (thread_rng), the iteration order of \
     a HashMap or HashSet, the system time, threads, and state that outlives a run.";

/// Returns whether a violation comes from a run that could not be repeated. Such a run has no story, and cannot be shrunk.
pub fn is_nondeterministic(violation: &Violation) -> bool {
    violation.property == DETERMINISM || violation.also.contains(&DETERMINISM)
}

/// Repeats a run that had the log hash `hash` and ended with `violation`, and returns the violation to report. `rerun`
/// takes `keep_text`. If the runs differ, the result keeps the original violation, and adds where they diverge.
pub(crate) fn recheck<S: Judged>(
    hash: u64,
    violation: Option<Violation>,
    rerun: impl Fn(bool) -> Verdict<S> + Sync,
) -> Option<Violation> {
    // A fresh thread, as for the first run. It also gives std's hash maps new keys.
    let fresh = |keep_text| {
        let essentials = || {
            let verdict = rerun(keep_text);
            (verdict.hash, verdict.violation.map(|violation| violation.property), verdict.text)
        };
        std::thread::scope(|scope| scope.spawn(essentials).join()).unwrap_or_default()
    };
    let (second_hash, second_property, _) = fresh(false);
    if (second_hash, second_property)
        == (hash, violation.as_ref().map(|violation| violation.property))
    {
        return violation;
    }
    let difference = (0..ATTEMPTS).find_map(|_| first_difference(&fresh(true).2?, &fresh(true).2?));
    let difference = difference.unwrap_or_else(|| "further runs did not show where".into());
    let explanation = format!("two runs of the same scenario differ: {difference}\n{CAUSES}");
    Some(match violation {
        None => Violation::new(DETERMINISM, explanation),
        Some(mut violation) => {
            violation.what = format!(
                "{}\nThe system is nondeterministic, because {explanation}",
                violation.what
            );
            violation.also.push(DETERMINISM);
            violation
        }
    })
}
