//! The layout of a scenario file, which people read and compare by lines.

use ron::ser::{PrettyConfig, to_string_pretty};
use serde::Serialize;

/// The depth down to which each field or element has a line.
pub(crate) const DEPTH: usize = 3;

pub(crate) fn pretty(value: &impl Serialize, depth: usize) -> String {
    let config = PrettyConfig::new().depth_limit(depth);
    to_string_pretty(value, config).expect("a scenario is plain data")
}

/// Rewrites a list at the top level of a text, with one line for each element. A lower depth would join the lists of other fields too.
pub(super) fn with_list(text: &str, field: &str, elements: &[impl Serialize]) -> String {
    let opening = format!("\n    {field}: [\n");
    let Some((before, rest)) = text.split_once(&opening) else { return text.into() };
    let (_, after) = rest.split_once("\n    ]").expect("a list has an end");

    let line = |element| format!("        {},\n", pretty(element, 0));
    let lines: String = elements.iter().map(line).collect();
    format!("{before}{opening}{lines}    ]{after}")
}
