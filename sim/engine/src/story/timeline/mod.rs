//! Timelines: a run as one self-contained HTML page, with a space-time diagram, the violation and the text story.
//!
//! This module turns the run's events into a list of items, and embeds it as JSON. The page's script draws the items on
//! a canvas. The system's text reaches the page only through that JSON, so it is never parsed as markup.

mod builder;
mod cycle;
pub mod history;
pub mod item;
mod logs;
pub mod selector;

use serde_json::{Value, json};

use self::{
    item::{Item, Kind, Relevance, Source},
    selector::{Layout, Selector, Story},
};
use super::{
    narrator::{HasNarrator, Narrator as _},
    omissions::pass_lines,
    story, summary,
};
use crate::{
    input::scenario::Setup as _, interface::system::ScenarioOf, run::Verdict,
    util::names::with_node_names,
};

/// The maximum number of items on a page: operations, messages, faults, journal entries, statuses and notes. A page of
/// a longer run keeps those nearest to the violation, and says how many it omits.
pub const MAX_ITEMS: usize = 20_000;

/// The width of the text story, in characters.
pub const STORY_WIDTH: usize = 140;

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
    let mut narrator = S::Narrator::for_cluster(&scenario.cluster, verdict);
    let names = scenario.cluster.node_names();

    let (mut items, logs) = match S::selector(scenario) {
        None => (builder::items(verdict, &mut narrator, scenario), None),
        Some(selector) => {
            let items = builder::program_items(verdict, scenario);
            (dimmed(items, selector), Some(logs::logs(&verdict.told)))
        }
    };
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
    if let lines @ [_, _, ..] = &pass_lines(verdict)[..] {
        run["incomplete"] = json!(lines);
    }
    if !names.is_empty() {
        run["names"] = json!(names);
    }
    if let Some(logs) = logs {
        run["logs"] = logs;
    }
    page(&run)
}

/// Marks the messages and notes that are not likely causes.
fn dimmed(mut items: Vec<Item>, selector: &dyn Selector) -> Vec<Item> {
    for (weight, item) in selector.weigh(&items).into_iter().zip(&mut items) {
        // A note without a label gives its node a lane.
        if weight == 0 && matches!(item.kind, Kind::Message | Kind::Note) && !item.label.is_empty()
        {
            item.relevance = Relevance::Unrelated;
        }
    }
    items
}

/// Formats the story of a run of programs.
pub(super) fn program_story<S: HasNarrator>(
    selector: &dyn Selector,
    origin: &str,
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    width: usize,
) -> Story {
    let names = scenario.cluster.node_names();
    let mut items = builder::program_items(verdict, scenario);
    let weights = selector.weigh(&items);
    for item in &mut items {
        item.name_nodes(&names);
    }

    let faults = items.iter().filter(|item| item.kind == Kind::Fault).count();
    let header =
        format!("{origin}: {}", with_node_names(&summary(scenario, verdict, faults), &names));
    let layout =
        Layout { width, is_full: scenario.cluster.has_full_story(), pass: pass_lines(verdict) };
    selector.story(&layout, &header, &items, &weights, verdict.violation.as_ref())
}

/// A place in a story.
#[derive(Clone, Copy)]
pub struct Moment {
    /// The time at which a run must stop to precede it, in microseconds.
    pub at_us: u64,
    /// The node on which something happens there, or the first of several.
    pub node: Option<u32>,
}

/// Returns the moment of each fault of a story of programs.
pub fn moments_of_faults<S: HasNarrator>(
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
) -> Vec<Moment> {
    let faults = builder::program_items(verdict, scenario)
        .into_iter()
        .filter(|item| item.kind == Kind::Fault);
    let moment_of = |fault: Item| Moment {
        at_us: fault.start.at + u64::from(fault.source == Source::CrashPoint),
        node: fault.actor().and_then(|lane| lane.strip_prefix('n')?.parse().ok()),
    };
    faults.map(moment_of).collect()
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
    let mut text = String::new();
    for letter in value.to_string().chars() {
        // The page of a sweep holds this one in an attribute, which takes no control characters.
        if letter.is_control() || matches!(letter, '<' | '\u{fffe}' | '\u{ffff}') {
            text += &format!("\\u{:04x}", u32::from(letter));
        } else {
            text.push(letter);
        }
    }
    text
}
