//! The property catalog: each property's name, and how often a run has checked it.
//!
//! The counters are thread-local, so a checker needs no handle to count. A run stays on one thread, and moves the
//! counts into its tally when it ends. They are only reported, and never influence a run.

use std::cell::RefCell;

use harness::{property::Judged, run::Verdict, tally::Tally};

/// The name of each property, indexed by its number. `docs/guarantees.md` defines them.
pub const NAMES: [&str; 20] = [
    "read-validity",
    "convergence",
    "monotonic-replica",
    "quorum-visibility",
    "monotonic-reads",
    "indeterminate-writes",
    "write-order",
    "session-guarantees",
    "one-all-overlap",
    "unique-versions",
    "durability",
    "no-resurrection",
    "safe-reconfiguration",
    "linearizability",
    "clock-causality",
    "pipeline-order",
    "no-delayed-writes",
    "expiry",
    "scan-completeness",
    "conditional-writes",
];

thread_local! {
    static CHECKS: RefCell<[u64; NAMES.len()]> = const { RefCell::new([0; NAMES.len()]) };
}

/// Records that property `P<number>` was checked on `count` more operations, records or rings.
pub(crate) fn count_checks(number: usize, count: usize) {
    CHECKS.with_borrow_mut(|checks| checks[number] += count as u64);
}

/// Calls `run`, and adds the checks that it made on this thread to its verdict's tally.
pub(crate) fn counted<S: Judged>(run: impl FnOnce() -> Verdict<S>) -> Verdict<S> {
    // A run that panicked leaves its counts behind.
    CHECKS.take();
    let mut verdict = run();
    for (number, count) in CHECKS.take().into_iter().enumerate().filter(|(_, count)| *count > 0) {
        verdict.tally.add_checks(format!("P{number}"), count);
    }
    verdict
}

/// Returns how often the runs of `tally` checked each property, indexed by its number.
pub fn checks(tally: &Tally) -> [u64; NAMES.len()] {
    std::array::from_fn(|number| {
        let name = format!("P{number}");
        tally.checks().find(|(other, _)| *other == name).map_or(0, |(_, count)| count)
    })
}

/// Returns a property's number and name, such as `P3 quorum-visibility` for `P3`. Other checks, such as `liveness`, have
/// only a name.
pub fn label(property: &str) -> String {
    let number = property.strip_prefix('P').and_then(|number| number.parse::<usize>().ok());
    match number.and_then(|number| NAMES.get(number)) {
        Some(name) => format!("{property} {name}"),
        None => property.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_table_of_guarantees() {
        let page = include_str!("../../../docs/guarantees.md");
        let rows: Vec<&str> = page
            .lines()
            .filter(|line| line.starts_with("| P"))
            .filter(|line| line.as_bytes()[3].is_ascii_digit())
            .collect();
        assert_eq!(rows.len(), NAMES.len());
        for (number, (row, name)) in rows.iter().zip(NAMES).enumerate() {
            assert!(row.starts_with(&format!("| P{number} | {name} |")), "{row}");
        }
    }

    #[test]
    fn run_counts_only_the_checks_that_it_made() {
        count_checks(3, 100);
        let verdict = counted(|| {
            count_checks(3, 2);
            count_checks(13, 5);
            crate::system::Verdict::default()
        });
        let counts = checks(&verdict.tally);
        assert_eq!((counts[3], counts[13], counts.iter().sum::<u64>()), (2, 5, 7));
    }

    #[test]
    fn label_adds_the_name_to_numbered_properties_only() {
        assert_eq!(label("P3"), "P3 quorum-visibility");
        assert_eq!(["liveness", "P99"].map(label), ["liveness", "P99"]);
    }
}
