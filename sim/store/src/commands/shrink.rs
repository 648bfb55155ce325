//! `cargo sim shrink`: minimizes a failing scenario.
//!
//! A *plan* is a scenario with further kinds of fault. A *story* is a run as text, and a *report* is the same
//! as an HTML page.

use std::{
    hash::BuildHasher as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use indicatif::{ProgressBar, ProgressStyle};
use rustc_hash::FxBuildHasher;
use sim_engine::low_level::{
    shrink::{Budget, ShrinkResult, shrink_plan},
    story,
    text::{self, count},
};

use super::failed_seeds;
use crate::{
    runner::World,
    scenario::{Plan, Scenario, file},
    system::Store,
};

/// The refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

/// Shrinks a plan, saves the result and its report, and prints its story. Returns true if the plan violates nothing.
///
/// # Errors
///
/// The file cannot be written.
pub fn command(
    world: World,
    scenario: &Plan,
    budget: Budget,
    save: Option<PathBuf>,
    json: bool,
) -> Result<bool> {
    // Faults that are aimed during a run must be listed before they can be saved and shrunk.
    let scenario = &world.pinned(scenario);
    let save = match save {
        Some(path) => path,
        None => failed_seeds::file(&file_name(scenario))?,
    };
    let bar = spinner(json)?;
    let commit =
        failed_seeds::commit().map(|commit| format!("// at {commit}\n")).unwrap_or_default();

    let run =
        |candidate: &Plan, keep_text| world.run_plan(&as_replayed(world, candidate), keep_text);
    let shrunk = shrink_plan(scenario, budget, run, |shrunk| {
        // Save the best result so far, in case the process is interrupted.
        let _ = file::replace(&save, &file_contents(shrunk, &commit));
        let runs = count(shrunk.runs, "run");
        let size = size(&shrunk.scenario);
        bar.set_message(format!("{runs}, {size}; the smallest is in {}", save.display()));
    });
    bar.finish_and_clear();

    let Some(mut shrunk) = shrunk else {
        text::print_stderr("no property is violated: nothing to shrink");
        if json {
            text::print(r#"{ "violation": null }"#)?;
        }
        return Ok(true);
    };

    shrunk.scenario = as_replayed(world, &shrunk.scenario);
    file::replace(&save, &file_contents(&shrunk, &commit))?;
    report_result(world, scenario, &shrunk, &save, json)?;
    Ok(false)
}

fn spinner(is_hidden: bool) -> Result<ProgressBar> {
    let bar = if is_hidden { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let style = ProgressStyle::with_template("{elapsed_precise} {spinner} shrinking: {wide_msg}");
    bar.set_style(style.context("invalid progress bar template")?);
    bar.enable_steady_tick(TICK);
    Ok(bar)
}

/// Runs the saved result again for its log, writes its report, and prints its story.
fn report_result(
    world: World,
    original: &Plan,
    shrunk: &ShrinkResult<Plan>,
    save: &Path,
    as_json: bool,
) -> Result<()> {
    let keep_text = true;
    let verdict = world.run_plan(&shrunk.scenario, keep_text);
    let report = report_path(save);
    if let Some(path) = &report {
        file::replace(path, &story::timeline::html::<Store>(&shrunk.scenario, &verdict))?;
    }

    if as_json {
        let mut json = story::json::<Store>(&shrunk.scenario, &verdict);
        json["runs"] = shrunk.runs.into();
        json["is_done"] = shrunk.is_done.into();
        json["operations"] = shrunk.scenario.operations.len().into();
        json["faults"] = faults(&shrunk.scenario).into();
        json["changes"] = shrunk.scenario.changes.len().into();
        json["file"] = save.display().to_string().into();
        json["report"] = report.map(|path| path.display().to_string()).into();
        text::print(&format!("{json:#}"))?;
    } else {
        let width = text::width();
        text::print(&story::story_of_file::<Store>(save, &shrunk.scenario, &verdict, width))?;
        if let Some(path) = report {
            text::print(&format!("report: {}", path.display()))?;
        }
        text::print(&summary(world, original, shrunk, save))?;
    }
    Ok(())
}

/// Returns the plan that `replay` runs for a saved one. It restores the settings that full servers need, such as the size of
/// the journal, if shrinking has removed them.
fn as_replayed(world: World, plan: &Plan) -> Plan {
    if plan.cluster.world == world {
        plan.with_scenario(world.fit(Scenario::clone(plan)))
    } else {
        plan.clone()
    }
}

/// Returns the path of the report beside a saved scenario, or `None` if the scenario went to a device or a link.
fn report_path(scenario: &Path) -> Option<PathBuf> {
    let is_file = scenario.symlink_metadata().is_ok_and(|metadata| metadata.is_file());
    if !is_file {
        return None;
    }

    if scenario.extension().is_some_and(|extension| extension == "ron") {
        Some(scenario.with_extension("html"))
    } else {
        Some(scenario.with_added_extension("html"))
    }
}

/// Returns the file contents for a shrunk scenario, with its violation and commit as comments.
fn file_contents(shrunk: &ShrinkResult<Plan>, commit: &str) -> String {
    let violation = shrunk.violation.to_string().replace(['\n', '\r'], " ");
    format!("// {violation}\n{commit}{}\n", shrunk.scenario.text())
}

/// Describes how far a scenario was shrunk, and how to replay the result.
fn summary(world: World, scenario: &Plan, shrunk: &ShrinkResult<Plan>, save: &Path) -> String {
    format!(
        "shrunk from {}\n  to {}, in {}: {}\n  cargo sim replay{} {}",
        size(scenario),
        size(&shrunk.scenario),
        count(shrunk.runs, "run"),
        if shrunk.is_done { "nothing more can be removed" } else { "time budget exhausted" },
        world.flag(),
        save.display()
    )
}

/// Returns a file name that includes a digest, because focus and sweep flags give one seed many scenarios.
fn file_name(scenario: &Plan) -> String {
    // The top 24 bits give six hexadecimal digits.
    let digest = FxBuildHasher.hash_one(scenario.text()) >> 40;
    format!("seed-{}-{digest:06x}.ron", scenario.seed)
}

/// Describes the size of a scenario.
fn size(scenario: &Plan) -> String {
    let parts = [
        count(scenario.operations.len(), "operation"),
        count(faults(scenario), "fault"),
        count(scenario.changes.len(), "ring change"),
        count(scenario.cluster.nodes as usize, "node"),
    ];
    parts.join(", ")
}

/// Counts the faults of a plan's scenario, and those that the plan adds.
fn faults(plan: &Plan) -> usize {
    plan.faults.len() + plan.planned_faults().len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{self, Fixed, focus};

    #[test]
    fn report_goes_beside_the_scenario_and_never_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        for (scenario, report) in [("a.ron", "a.html"), ("b.html", "b.html.html")] {
            file::write(&dir.path().join(scenario), "").unwrap();
            assert_eq!(report_path(&dir.path().join(scenario)), Some(dir.path().join(report)));
        }
        assert_eq!(report_path(dir.path()), None);
    }

    #[test]
    fn plain_and_focused_scenarios_get_different_file_names() {
        let plain = generate::scenario(7, &Fixed::default());
        assert_ne!(file_name(&plain.into()), file_name(&focus::scenario(7).into()));
    }
}
