//! Timelines: a run as one self-contained HTML page, with a space-time diagram, the violation and the text story.
//!
//! This module turns the run's events into a list of items, and embeds it as JSON. The page's script draws the items on
//! a canvas. The system's text reaches the page only through that JSON, so it is never parsed as markup.

mod builder;
mod cycle;
pub(crate) mod history;
mod item;

use serde_json::{Value, json};

use super::{
    narrator::{HasNarrator, Narrator as _},
    story,
};
use crate::{
    input::scenario::Setup as _, interface::system::ScenarioOf, run::Verdict,
    util::names::with_node_names,
};

/// The maximum number of items on a page: operations, messages, faults, journal entries, statuses and notes. A page of
/// a longer run keeps those nearest to the violation, and says how many it omits.
pub const MAX_ITEMS: usize = 20_000;

/// The width of the text story, in characters.
const STORY_WIDTH: usize = 140;

/// The page's scripts, in dependency order. Each is an ES module, so that it can be checked alone.
const SCRIPTS: [&str; 5] = [
    include_str!("dom.js"),
    include_str!("layout.js"),
    include_str!("draw.js"),
    include_str!("cycle.js"),
    include_str!("page.js"),
];

/// Formats a run as an HTML page that loads nothing else. The verdict must come from a run with `keep_text`; otherwise
/// the diagram is empty, and the page says so.
pub fn html<S: HasNarrator>(scenario: &ScenarioOf<S>, verdict: &Verdict<S>) -> String {
    let mut narrator = S::Narrator::new(verdict);
    let names = scenario.cluster.node_names();

    let mut items = builder::items(verdict, &mut narrator, scenario.cluster.client_hosts());
    let omitted = item::truncate(&mut items, MAX_ITEMS);
    for item in &mut items {
        item.name_nodes(&names);
    }

    let mut run = json!({
        "violation": violation(verdict, &narrator, &names),
        "story": story(scenario, verdict, STORY_WIDTH),
        "items": items,
        "omitted": omitted,
    });
    if let Some(cycle) = cycle::cycle(verdict, &narrator, &names) {
        run["cycle"] = json!(cycle);
    }
    if !names.is_empty() {
        run["names"] = json!(names);
    }
    page(&run)
}

/// Returns the page that draws `run`.
fn page(run: &Value) -> String {
    // The run goes in last, so that its text is never searched for a placeholder.
    include_str!("page.html")
        .replacen("/* style */", include_str!("page.css"), 1)
        .replacen("/* script */", &script(), 1)
        .replacen("/* run */", &embedded(run), 1)
}

/// Describes the violation for the top of the page, or returns `null`.
fn violation<S: HasNarrator>(
    verdict: &Verdict<S>,
    narrator: &S::Narrator,
    names: &[String],
) -> Value {
    let Some(violation) = &verdict.violation else { return Value::Null };
    let key = violation.key.as_deref().unwrap_or_default();
    let held = verdict.held.iter().map(|(node, held)| (node, narrator.held(key, held)));
    let held = held.filter(|(_, text)| !text.is_empty());
    let named = |text: String| with_node_names(&text, names);

    json!({
        "property": S::property_label(violation.property),
        "what": named(narrator.named(key, &violation.what)),
        "key": violation.key,
        "legend": violation.key.as_deref().and_then(|key| narrator.legend(key)).map(named),
        "also": violation.also.iter().map(|other| S::property_label(other)).collect::<Vec<_>>(),
        "held": held.map(|(node, text)| named(format!("n{node}, {text}"))).collect::<Vec<_>>(),
    })
}

/// Joins the scripts into one module. Their imports, one line each, refer only to each other.
fn script() -> String {
    let lines = SCRIPTS.iter().flat_map(|script| script.lines());
    lines.filter(|line| !line.starts_with("import ")).collect::<Vec<_>>().join("\n")
}

/// Serializes a value for a `<script>` element. Without `<`, no text can close the element or open a comment.
fn embedded(value: &Value) -> String {
    value.to_string().replace('<', "\\u003c")
}
