//! The property catalog: each property's name, and how often a run has checked it.
//!
//! The counters are thread-local, so a checker needs no handle to count. A run stays on one thread, and moves the
//! counts into its tally when it ends. They are only reported, and never influence a run.

use std::cell::RefCell;

use sim_engine::low_level::{property::HasProperties, run::Verdict, tally::Tally};
use strum::VariantArray;

use crate::checklist;

/// A property of the store. Its position is its number, and `docs/store/guarantees.md` defines it. Unlike
/// [`Property`](super::Property), this list has every property, and can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, strum::VariantNames)]
#[strum(serialize_all = "kebab-case")]
#[allow(missing_docs, reason = "the manual defines each under this name")]
pub enum Guarantee {
    ReadValidity,
    Convergence,
    MonotonicReplica,
    QuorumVisibility,
    MonotonicReads,
    IndeterminateWrites,
    WriteOrder,
    SessionGuarantees,
    OneAllOverlap,
    UniqueVersions,
    Durability,
    NoResurrection,
    SafeReconfiguration,
    Linearizability,
    ClockCausality,
    PipelineOrder,
    NoDelayedWrites,
    Expiry,
    ScanCompleteness,
    ConditionalWrites,
    SlowMinority,
    BoundedResends,
    ZonePlacement,
    ZoneSurvival,
    ChangeCapacity,
    Availability,
    JustifiedChanges,
    TruthfulReports,
}

impl Guarantee {
    /// Returns the number, such as `P3`.
    pub fn id(self) -> String {
        format!("P{}", self as usize)
    }

    /// Returns the name, such as `quorum-visibility`.
    pub fn name(self) -> &'static str {
        <Self as strum::VariantNames>::VARIANTS[self as usize]
    }

    /// Records that the property was checked on `count` more operations, records or rings.
    pub(crate) fn count_checks(self, count: usize) {
        CHECKS.with_borrow_mut(|checks| checks[self as usize] += count as u64);
    }

    /// Returns how often the runs of `tally` checked the property.
    pub fn checks(self, tally: &Tally) -> u64 {
        let id = self.id();
        tally.checks().find(|(other, _)| *other == id).map_or(0, |(_, count)| count)
    }
}

/// The names of P0 to P19, indexed by number.
pub(crate) const NAMES: [&str; 20] =
    *<Guarantee as strum::VariantNames>::VARIANTS.first_chunk().unwrap();

thread_local! {
    /// The number of checks in the current run, indexed by property number.
    static CHECKS: RefCell<[u64; Guarantee::VARIANTS.len()]> = const { RefCell::new([0; _]) };
}

/// Calls `run`, and adds the checks that it made and the probes that it reached on this thread to its verdict's tally.
pub(crate) fn counted<S: HasProperties>(run: impl FnOnce() -> Verdict<S>) -> Verdict<S> {
    // Discard the counts that an earlier run has left behind by panicking.
    CHECKS.take();
    checklist::take_reached();

    let mut verdict = run();
    verdict.tally.merge(&checklist::take_reached());
    for (guarantee, count) in Guarantee::VARIANTS.iter().zip(CHECKS.take()) {
        if count > 0 {
            verdict.tally.add_checks(guarantee.id(), count);
        }
    }
    verdict
}

/// Returns how often the runs of `tally` checked P0 to P19, indexed by number.
pub fn checks(tally: &Tally) -> [u64; NAMES.len()] {
    std::array::from_fn(|number| Guarantee::VARIANTS[number].checks(tally))
}

/// Returns a property's number and name, such as `P3 quorum-visibility` for `P3`. Other checks, such as `liveness`, have
/// only a name.
pub fn label(property: &str) -> String {
    let number = property.strip_prefix('P').and_then(|number| number.parse::<usize>().ok());
    match number.and_then(|number| Guarantee::VARIANTS.get(number)) {
        Some(known) => format!("{property} {}", known.name()),
        None => property.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_has_a_row_for_each_guarantee() {
        let page = source_checks::documents::read("docs/store/guarantees.md");
        let rows: Vec<&str> = page
            .lines()
            .filter(|line| line.starts_with("| P"))
            .filter(|line| line.as_bytes()[3].is_ascii_digit())
            .collect();

        assert_eq!(rows.len(), Guarantee::VARIANTS.len());
        for (row, it) in rows.iter().zip(Guarantee::VARIANTS) {
            assert!(row.starts_with(&format!("| {} | {} |", it.id(), it.name())), "{row}");
        }
    }

    #[test]
    fn run_counts_only_the_checks_that_it_made() {
        Guarantee::QuorumVisibility.count_checks(100);
        let verdict = counted(|| {
            Guarantee::QuorumVisibility.count_checks(2);
            Guarantee::Linearizability.count_checks(5);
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
