//! `cargo sim hunt`: focused scenarios until one fails.

use anyhow::{Context as _, Result};
use harness::{
    Violation,
    low_level::{
        hunt::{Hunt, hunt},
        shrink::Budget,
        text,
    },
};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::shrink;
use crate::{
    generate::focus,
    runner::{World, nodes::run_caught},
};

/// Runs a hunt and shrinks the first failing scenario. Returns whether all scenarios passed.
///
/// # Errors
///
/// The shrunk scenario cannot be written.
pub fn command(what: Hunt, budget: Budget, json: bool) -> Result<bool> {
    let bar = if json { ProgressBar::hidden() } else { ProgressBar::new(what.runs) };
    let style = "{elapsed_precise} {wide_bar} {pos}/{len} runs, {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("invalid progress bar template")?);

    let result = hunt(what, focus::scenario, run_caught, |runs, seen| {
        bar.set_position(runs);
        bar.set_message(format!("{seen} features covered"));
    });
    bar.finish_and_clear();

    let cpu_s = result.cpu.as_secs_f64();
    if json {
        let failed = result.failed.as_ref().map(|(_, run, violation)| {
            let Violation { property, also, what, .. } = violation;
            json!({ "run": run, "property": property, "also": also, "what": what })
        });
        let report = json!({
            "runs": result.runs,
            "things": result.kept.len(),
            "cpu_seconds": cpu_s,
            "failed": failed,
        });
        text::print(&format!("{report:#}"))?;
        return Ok(result.failed.is_none());
    }

    text::print(&format!(
        "{} scenarios in {cpu_s:.1} s of CPU; {} features covered",
        result.runs,
        result.kept.len(),
    ))?;
    match &result.failed {
        None => text::print("verdict: all properties held")?,
        Some((scenario, ..)) => {
            shrink::command(World::Node, scenario, budget, None, json)?;
        }
    }
    Ok(result.failed.is_none())
}
