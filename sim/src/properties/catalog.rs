//! The property catalog: each property's name, and how often this process has checked it.
//!
//! The counters are process-wide, so a checker needs no handle to count. They are only reported, and never influence a
//! run.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The name of each property, indexed by its number. `docs/guarantees.md` defines them.
pub const NAMES: [&str; 19] = [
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
];

static CHECKS: [AtomicU64; NAMES.len()] = [const { AtomicU64::new(0) }; NAMES.len()];

/// Records that property `P<number>` was checked on `count` more operations, records or rings.
pub(crate) fn count_checks(number: usize, count: usize) {
    CHECKS[number].fetch_add(count as u64, Relaxed);
}

/// Returns how often each property has been checked, indexed by its number.
pub fn checks() -> [u64; NAMES.len()] {
    CHECKS.each_ref().map(|count| count.load(Relaxed))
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
    fn label_adds_the_name_to_numbered_properties_only() {
        assert_eq!(label("P3"), "P3 quorum-visibility");
        assert_eq!(["liveness", "P19"].map(label), ["liveness", "P19"]);
    }
}
