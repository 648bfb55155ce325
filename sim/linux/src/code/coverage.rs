//! The share of a file's code that the rules for [points](super::points) reject, and in which no thread stalls.

use std::ops::Range;

use object::{Object as _, ObjectSection as _, SectionKind};

use super::elf::{CodeSegment, Elf};

/// A gap up to this size only aligns the next function, at most to a line of the processor's cache.
const MAX_PADDING_BYTES: u64 = 64;
/// GCC links about 200 bytes without an unwinding table into every file. They run before `main` and after it.
const STARTUP_BYTES: u64 = 256;

/// Returns the addresses of a file's code, without its stubs. A segment may have constants too, so the sections decide if they exist.
fn code_ranges(elf: &Elf<'_>, segments: &[CodeSegment]) -> Vec<Range<u64>> {
    let sections = elf.sections().filter(|section| {
        section.kind() == SectionKind::Text
            && !section.name().is_ok_and(|name| name.contains("plt"))
    });
    let ranges = Vec::from_iter(
        sections.map(|section| section.address()..section.address().saturating_add(section.size())),
    );
    if ranges.is_empty() {
        segments.iter().map(|segment| segment.addresses()).collect()
    } else {
        ranges
    }
}

/// Returns the percentage of the code that is in none of these functions, which are disjoint and in ascending order.
pub(super) fn rejected_percent(
    elf: &Elf<'_>,
    segments: &[CodeSegment],
    functions: &[Range<u64>],
) -> u8 {
    let mut accepted = 0_u64;
    let mut rejected = 0_u64;
    for code in code_ranges(elf, segments) {
        let first = functions.partition_point(|function| function.start < code.start);
        let within = functions[first..].iter().take_while(|function| function.end <= code.end);

        // An empty function at the end closes the last gap.
        let mut end = code.start;
        for function in within.chain([&(code.end..code.end)]) {
            let gap = function.start.checked_sub(end).expect("the functions are disjoint");
            if gap > MAX_PADDING_BYTES {
                rejected = rejected.saturating_add(gap);
            }
            accepted += function.end - function.start;
            end = function.end;
        }
    }

    let rejected = u128::from(rejected.saturating_sub(STARTUP_BYTES));
    (100 * rejected).checked_div(rejected + u128::from(accepted)).unwrap_or(0) as u8
}
