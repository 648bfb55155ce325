//! The determinism check: a seed that runs twice must produce the same event log.

use crate::{
    check::violation::Violation,
    events::log::{detail_this_thread, first_difference},
    run::{CONFIGURATION, Verdict, property::HasProperties},
    util::{fresh_thread, sort},
};

/// The property that is violated if two runs of one seed differ.
pub const DETERMINISM: &str = "determinism";
/// The cause of a difference that no event shows again.
const OUTLIVING_STATE: &str =
    "state that outlives a run, or a check that depends on something outside the harness";
/// The number of further runs in which to look for the first differing event.
const ATTEMPTS: usize = 5;
pub const CAUSES: &str = "The usual causes are random numbers from outside the harness (thread_rng), the iteration order of \
     a HashMap or HashSet, the system time, threads, and state that outlives a run. \
    With `Sim::hooks` the first three follow the seed, but not a hasher or a generator that is seeded from addresses, such as \
    the hashers of hashbrown, foldhash and ahash.";

const CAUSES_IN_PROGRAMS: &str = "The usual causes are a file of the host that changes, RDRAND, and a thread that computes or spins \
    for long without a system call. `replay` compares the calls of its runs, and names the first that differs.";

/// Replaces the usual causes in a violation with those of unmodified programs.
pub fn explain_for_programs(violation: &mut Violation) {
    violation.what = violation.what.replace(CAUSES, CAUSES_IN_PROGRAMS);
}

/// Returns whether a violation comes from a run that could not be repeated. Such a run has no story, and cannot be shrunk.
pub fn is_nondeterministic(violation: &Violation) -> bool {
    violation.property == DETERMINISM || violation.also.contains(&DETERMINISM)
}

/// The parts of a repeated run's verdict that are compared.
#[derive(Default)]
struct Rerun {
    hash: u64,
    violation: Option<Violation>,
    text: Option<String>,
}

/// Repeats a run that had the log hash `hash` and ended with `violation`, and returns the violation to report. `rerun`
/// takes `keep_text`. If the runs differ, the result keeps the original violation, and adds where they diverge.
/// `first_text` is the detailed log of the first run, if it was kept.
pub fn recheck<S: HasProperties>(
    hash: u64,
    violation: Option<Violation>,
    first_text: Option<String>,
    rerun: impl Fn(bool) -> Verdict<S> + Sync,
) -> Option<Violation> {
    // A fresh thread, as for the first run. It also gives std's hash maps new keys.
    let fresh = |keep_text| {
        let essentials = || {
            detail_this_thread();
            let verdict = rerun(keep_text);
            Rerun { hash: verdict.hash, violation: verdict.violation, text: verdict.text }
        };
        fresh_thread::run(essentials).unwrap_or_default()
    };

    // A run without a verdict need not repeat: the host decides at which instant a program exceeds its memory.
    let is_error = |violation: &Violation| violation.property == CONFIGURATION;
    if violation.as_ref().is_some_and(is_error) {
        return violation;
    }
    let Rerun { hash: second_hash, violation: second_violation, .. } = fresh(false);
    if second_violation.as_ref().is_some_and(is_error) {
        return second_violation;
    }

    // Comparing hashes is cheap, and settles nearly every case.
    let second_property = second_violation.map(|violation| violation.property);
    let first_property = violation.as_ref().map(|violation| violation.property);
    if (second_hash, second_property) == (hash, first_property) {
        return violation;
    }

    // Finding the first differing event needs two texts. Two runs may agree by chance, so there are several attempts.
    let one = first_text.or_else(|| fresh(true).text);
    let difference = (0..ATTEMPTS).find_map(|_| {
        let one = one.as_ref()?;
        let other = fresh(true).text?;
        Some((first_difference(one, &other)?, likely_cause(one, &other)))
    });

    // If all those runs agree, only the hashes and the verdicts show the difference.
    let (difference, cause) = difference.unwrap_or_else(|| {
        if first_property == second_property {
            return (
                "the first has other events than all later ones".into(),
                Some(OUTLIVING_STATE),
            );
        }
        let [first, second] = [first_property, second_property].map(|property| {
            property.map_or("passes".into(), |property| format!("violates {property}"))
        });
        (format!("the first {first}, and the second {second}"), Some(OUTLIVING_STATE))
    });

    let cause = cause.map(|cause| format!("The likely cause is {cause}. ")).unwrap_or_default();
    let explanation =
        format!("two runs of the same scenario differ: {difference}\n{cause}{CAUSES}");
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

/// Guesses the source of nondeterminism from two event logs.
fn likely_cause(one: &str, other: &str) -> Option<&'static str> {
    let at = one.lines().zip(other.lines()).position(|(one, other)| one != other)?;
    let mut left = words_of_instant(one, at);
    let mut right = words_of_instant(other, at);
    let is_clock = left.contains(&"tv_sec") || left.contains(&"tv_nsec");
    let (&first, &second) = left.iter().zip(&right).find(|(left, right)| left != right)?;

    sort::ascending(&mut left);
    sort::ascending(&mut right);
    let unit = first.trim_start_matches(|it: char| it.is_ascii_digit());
    let is_timestamp = first.len() >= 10 && first.get(..6) == second.get(..6);
    let is_long_number = |word: &str| word.len() >= 5 && word.contains(char::is_numeric);

    if left == right {
        Some("the iteration order of a HashMap or HashSet, because only the order differs")
    } else if first.starts_with("0x") {
        // Two addresses share their first digits as timestamps do, and differ for many reasons.
        None
    } else if is_clock || is_timestamp || ["ns", "µs", "ms", "s"].contains(&unit) {
        Some("a real clock, such as SystemTime or std's Instant")
    } else if is_long_number(first) && is_long_number(second) {
        Some("a random number from outside the harness, or a reading of a real clock")
    } else {
        None
    }
}

/// Returns the words of an event, and of the following ones with the same time.
fn words_of_instant(log: &str, first: usize) -> Vec<&str> {
    let mut lines = log.lines().skip(first).peekable();
    let time = lines.peek().and_then(|line| line.split_whitespace().next());
    let lines = lines.take_while(|line| line.split_whitespace().next() == time);
    lines.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn likely_cause_follows_from_the_difference() {
        for (one, other, expected) in [
            ("send {1, 2, 3}", "send {3, 1, 2}", Some("the iteration order")),
            ("send Lease(1798541837123)", "send Lease(1798541837391)", Some("a real clock")),
            ("send Took(310ns)", "send Took(290ns)", Some("a real clock")),
            ("send Id(9f3a77c1)", "send Id(02bb41de)", Some("a random number")),
            (
                "1.0 send a\n1.0 send b\n2.0 c",
                "1.0 send b\n1.0 send a",
                Some("the iteration order"),
            ),
            ("send Accept", "send Reject", None),
            ("preempted at 0x5555555551bf", "preempted at 0x555555555257", None),
        ] {
            let cause = likely_cause(one, other);
            assert_eq!(cause.and_then(|cause| cause.get(..expected?.len())), expected, "{one}");
            assert_eq!(cause.is_some(), expected.is_some(), "{one}");
        }
    }
}
