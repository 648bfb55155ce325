//! The one-screen summary of a sweep.

use std::fmt::Write as _;

use indicatif::HumanCount;
use sim_engine::low_level::{sweep::SweepResult, tally::Topic};
use strum::VariantArray as _;

use crate::properties::catalog::{Guarantee, NAMES};

/// Formats the summary. `checks` counts the checks of each property, and `missing` of the `required` coverage assertions
/// were not met.
pub fn summary(
    swept: &SweepResult,
    checks: &[u64; NAMES.len()],
    missing: usize,
    required: usize,
) -> String {
    let total = |topic| HumanCount(swept.tally.total(topic));
    let mut text = format!(
        "seeds       {} run, {} failed, in {:.1} s\n\
         simulated   {} s\n\
         operations  {}\n\
         faults      {} injected, of {} kinds\n\
         checks of each property:\n",
        HumanCount(swept.seeds),
        swept.failed.len(),
        swept.wall.as_secs_f64(),
        HumanCount(swept.simulated_us / 1_000_000),
        total(Topic::Operation),
        total(Topic::Fault),
        swept.tally.of(Topic::Fault).count(),
    );

    let cell = |number: usize| {
        let property = Guarantee::VARIANTS.get(number)?;
        // `checks` has a fixed length, so the count of a later property comes from the tally.
        let checked = checks.get(number).copied().unwrap_or(property.checks(&swept.tally));
        let count = if checked == 0 { "none".to_string() } else { HumanCount(checked).to_string() };
        Some(format!("P{number:<2} {:<20} {count:>10}", property.name()))
    };

    // The properties run down two columns.
    let rows = Guarantee::VARIANTS.len().div_ceil(2);
    for row in 0..rows {
        let cells: Vec<String> = [row, row + rows].into_iter().filter_map(cell).collect();
        let _ = writeln!(text, "  {}", cells.join("    "));
    }

    let reached = required - missing;
    let _ = write!(text, "coverage    {reached} of {required} required faults and paths reached");
    if missing > 0 {
        text.push_str(" (see --verbose)");
    }
    text
}
