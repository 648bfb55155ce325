//! Stories: readable failure traces. A story lists client operations, faults, administrative changes, and the relevant
//! messages and journal activity in time order, followed by each node's final state and the violation.
//!
//! Programs do far more than fits a screen, so their story is a selection from the items of their [`timeline`].

mod abridge;
mod active_faults;
mod faults;
mod journal;
mod lines;
pub mod narrator;
pub mod omissions;
mod operation;
pub mod timeline;

use std::{fmt::Write as _, path::Path};

use serde_json::{Value, json};

pub use self::abridge::{COMMAND, COMMAND_RESULT};
use self::{
    abridge::{Lines, NECESSARY},
    lines::{is_about_progress, lines},
    narrator::{HasNarrator, Narrator as _},
};
use crate::{
    events::annotation::Annotation,
    input::scenario::Setup as _,
    interface::system::ScenarioOf,
    record::history::Outcome,
    run::{Verdict, clients::AUDITOR},
    util::{
        names::with_node_names,
        text::{TIED, ms, nodes, one_line, truncated, wrapped},
    },
};

/// The column at which the text of a line starts.
const INDENT: usize = 22;
/// The length to which the story of a run without progress is cut, in lines. A failure prints four more.
const MAX_PROGRESS_LINES: usize = 56;

/// Formats the story of a run, wrapped to `width` characters.
///
/// The header names the scenario's seed, unless the scenario has a network schedule, which no seed reproduces. For a
/// scenario that was shrunk or edited, prefer [`story_of_file`].
pub fn story<S: HasNarrator>(
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    width: usize,
) -> String {
    format_story(&origin::<S>(None, scenario), scenario, verdict, width)
}

/// Like [`story`], but the header names the scenario's file instead of a seed.
pub fn story_of_file<S: HasNarrator>(
    file: &Path,
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    width: usize,
) -> String {
    format_story(&origin::<S>(Some(file), scenario), scenario, verdict, width)
}

/// Returns the lines that the story of a run of programs shows, unwrapped, each with its time in microseconds.
pub fn timed_lines<S: HasNarrator>(
    file: Option<&Path>,
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    width: usize,
) -> Vec<(u64, String)> {
    let Some(selector) = S::selector(scenario) else { return Vec::new() };
    let story =
        timeline::program_story(selector, &origin::<S>(file, scenario), scenario, verdict, width);
    let line_of = |row: timeline::selector::Row| (row.at_us, row.text.replace([TIED, '\n'], " "));
    let mut lines = Vec::from_iter(story.rows.into_iter().map(line_of));

    if let Some(violation) = &verdict.violation {
        let what = violation.what.lines().next().unwrap_or_default().replace(TIED, " ");
        let at_us = lines.last().map_or(0, |(at_us, _)| *at_us).max(verdict.simulated_us);
        lines.push((at_us, format!("FAILED {}: {}", violation.property, one_line(&what))));
    }
    lines
}

/// Names the source of a run, for the header.
fn origin<S: HasNarrator>(file: Option<&Path>, scenario: &ScenarioOf<S>) -> String {
    match (file, &scenario.network.schedule) {
        (Some(file), _) => format!("scenario {}", file.display()),
        (None, Some(_)) => "scenario".into(),
        (None, None) => format!("seed {}", scenario.seed),
    }
}

fn format_story<S: HasNarrator>(
    origin: &str,
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    width: usize,
) -> String {
    if let Some(selector) = S::selector(scenario) {
        return timeline::program_story(selector, origin, scenario, verdict, width).text;
    }

    let mut narrator = S::Narrator::new(verdict);
    let mut lines = lines(scenario, verdict, &mut narrator);
    let names = scenario.cluster.node_names();
    let states = final_states(verdict);
    let faults = scenario.faults.len() + verdict.planned_faults().count();
    // The origin may be a path, in which a word such as n1 is not a node.
    let header =
        format!("{origin}: {}", with_node_names(&summary(scenario, verdict, faults), &names));

    // Directives are never omitted, so they must not displace the other events.
    let directives = lines.lines.iter().filter(|line| line.is_directive).count();
    let max_lines = MAX_PROGRESS_LINES + directives;
    let is_cut = is_about_progress(verdict);
    while is_cut && lines.lines.len() > max_lines && lines.omit_one() {}

    // The limit applies to the wrapped text, whose length only the layout shows. So omit one line at a time until it
    // fits.
    loop {
        let text = layout(&header, &lines, &states, verdict, &narrator, &names, width);
        // The states of a large cluster must not displace the events.
        let limit = max_lines + states.len().saturating_sub(7);
        if !is_cut || text.lines().count() <= limit || !lines.omit_one() {
            return text;
        }
    }
}

/// Returns each node's final state, if a violation has no operations to show it.
fn final_states<S: HasNarrator>(verdict: &Verdict<S>) -> Vec<String> {
    let is_wanted = verdict.violation.as_ref().is_some_and(|it| it.operations.is_empty());
    let annotations = verdict.told.iter().rev().map_while(|(_, event)| Annotation::of(event));
    // The edges of a cycle follow the final states.
    let annotations = annotations.skip_while(|it| matches!(it, Annotation::Dependency { .. }));

    let last = annotations.map_while(|annotation| match annotation {
        Annotation::FinalState { node, text } if is_wanted => {
            Some(format!("n{node}, {}", one_line(&text)))
        }
        _ => None,
    });
    let mut states: Vec<String> = last.collect();
    states.reverse();
    states
}

/// Lays out a story: the header, the remarks, the lines, the final states and the violation.
fn layout<S: HasNarrator>(
    header: &str,
    lines: &Lines,
    states: &[String],
    verdict: &Verdict<S>,
    narrator: &S::Narrator,
    node_names: &[String],
    width: usize,
) -> String {
    let mut text = wrapped(header, width, 2);
    let mut push_line = |line: &str, indent: usize| {
        text.push_str(&wrapped(&with_node_names(line, node_names), width, indent));
    };

    let key = verdict.violation.as_ref().and_then(|violation| violation.key.as_deref());
    if let Some(legend) = key.and_then(|key| narrator.legend(key)) {
        push_line(&legend, 2);
    }
    for remark in &remarks(lines) {
        push_line(remark, 2);
    }

    push_line(&format!("{:>12}", "ms"), 0);
    for line in &lines.lines {
        let mark = if line.is_marked { ">" } else { " " };
        let ms = ms(line.at_us);
        let label = &line.label;
        push_line(&format!("{mark}{ms:>11}  {label:<8}{}", line.text), INDENT);
    }

    for state in states {
        push_line(&format!("{:>12}  {state}", "final state"), INDENT);
    }

    let Some(violation) = &verdict.violation else {
        for line in omissions::pass_lines(verdict) {
            push_line(&line, 4);
        }
        return text.replace(TIED, " ");
    };
    for (node, held) in &verdict.held {
        let held = narrator.held(key.unwrap_or_default(), held);
        push_line(&format!("{:>12}  n{node}, {held}", "final state"), INDENT);
    }

    let what = narrator.named(key.unwrap_or_default(), &violation.what);
    let of_key = match key {
        Some(key) if !key.is_empty() => format!(" (key {key:?})"),
        _ => String::new(),
    };
    let failure = format!("FAILED {}: {what}{of_key}", S::property_label(violation.property));
    for line in failure.lines() {
        push_line(line, 2);
    }

    if !violation.also.is_empty() {
        let others = violation.also.iter().map(|other| S::property_label(other));
        push_line(&format!("also failed: {}", others.collect::<Vec<_>>().join(", ")), 2);
    }
    text.replace(TIED, " ")
}

/// Explains what a story omits, and the label of its necessary messages.
fn remarks(lines: &Lines) -> Vec<String> {
    let mut remarks = Vec::new();
    if lines.lines.iter().any(|line| line.label == NECESSARY) {
        remarks.push(format!(
            "\"{NECESSARY}\" marks the messages whose fate the scenario lists; after shrinking, those that the failure needs."
        ));
    }

    for (count, what) in
        [(lines.omitted_operations, "operations"), (lines.omitted_messages, "messages")]
    {
        if count > 0 {
            remarks.push(format!(
                "{count} earlier {what} omitted; the event log (replay --log) has all."
            ));
        }
    }

    if !lines.omitted_lines.is_empty() {
        let counts =
            lines.omitted_lines.iter().map(|(label, count)| format!("{count}{TIED}{label}"));
        remarks.push(format!("Earlier lines omitted: {}.", counts.collect::<Vec<_>>().join(", ")));
    }
    remarks
}

/// Describes the scenario and the run, for the header.
fn summary<S: HasNarrator>(
    scenario: &ScenarioOf<S>,
    verdict: &Verdict<S>,
    faults: usize,
) -> String {
    let count = |count: usize, what: &str| match count {
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    };

    let words = scenario.cluster.words();
    let operations = scenario.operations.len();
    let mut text = format!("{words}; {}", count(operations, "operation"));
    let invoked = verdict.history.iter().filter(|op| op.client != AUDITOR).count();
    if invoked < operations {
        let _ = write!(text, " ({invoked} started before healing)");
    }

    for (number, what) in [
        (faults, "fault"),
        (scenario.changes.len(), S::CHANGE),
        (scenario.script.len(), "scripted step"),
    ] {
        if number > 0 {
            let _ = write!(text, ", {}", count(number, what));
        }
    }

    let late = scenario.faults.iter().filter(|fault| fault.at_ms >= scenario.heal_at_ms).count();
    if late > 0 {
        let _ = write!(text, "; {} skipped (scheduled after healing)", count(late, "fault"));
    }
    if let Some(node) = scenario.stale {
        let _ = write!(text, "; n{node} {}", S::BEHIND);
    }
    if !scenario.cut_off.is_empty() {
        let _ = write!(text, "; partitioned after healing: {}", nodes(&scenario.cut_off));
    }

    let _ = write!(text, "; {} events, log hash {:016x}", verdict.events, verdict.hash);
    text
}

/// Returns the last notes of a run, each on a new line, for an error that has no story.
pub fn last_notes<S: HasNarrator>(verdict: &Verdict<S>, cluster: &S::Setup) -> String {
    const MAX_NOTES: usize = 10;
    let names = cluster.node_names();

    let mut notes = Vec::new();
    for (_, event) in verdict.told.iter().rev() {
        if let Some(Annotation::Note { node, text } | Annotation::Log { node, text }) =
            Annotation::of(event)
            && notes.len() < MAX_NOTES
        {
            let name = with_node_names(&format!("n{node}"), &names);
            notes.push(format!("\n  {name}: {}", one_line(&truncated(text))));
        }
    }
    notes.into_iter().rev().collect()
}

/// Returns the violation and the history of a run as JSON.
pub fn json<S: HasNarrator>(scenario: &ScenarioOf<S>, verdict: &Verdict<S>) -> Value {
    let violation = verdict.violation.as_ref().map(|violation| {
        let held = verdict.held.iter().map(|(node, held)| S::held_json(*node, held));
        json!({
            "property": violation.property,
            "also": violation.also,
            "what": violation.what,
            "key": violation.key,
            "operations": violation.operations,
            "held": held.collect::<Vec<_>>(),
        })
    });

    let outcome = |outcome: &Outcome<S::Answer>| match outcome {
        Outcome::Ok(answer) => json!({ "ok": S::answer_json(answer) }),
        Outcome::Failed(reason) => json!({ "failed": reason }),
        Outcome::Unknown(reason) => json!({ "unknown": reason }),
    };
    let history = verdict.history.iter().map(|op| {
        json!({
            "client": op.client,
            "node": op.node,
            "asked": op.action,
            "invoked_us": op.invoked_us,
            "returned_us": op.returned_us,
            "outcome": outcome(&op.outcome),
        })
    });

    json!({
        "seed": scenario.seed,
        "violation": violation,
        "log_hash": format!("{:016x}", verdict.hash),
        "events": verdict.events,
        "history": history.collect::<Vec<_>>(),
    })
}
