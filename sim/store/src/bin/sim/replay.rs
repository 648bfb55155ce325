//! The replay of one scenario.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use sim::{
    generate,
    scenario::file,
    system::Store,
    watchdog::{self, RUNAWAY},
};
use sim_engine::low_level::{story, tally::Topic, text};

use crate::args::{WhichArgs, check_distinct};

#[derive(Args)]
pub struct ReplayArgs {
    #[command(flatten)]
    which: WhichArgs,
    /// Write the event log to this file.
    #[arg(long)]
    log: Option<PathBuf>,
    /// Write the scenario to this file, for editing and replay.
    #[arg(long)]
    save: Option<PathBuf>,
    /// Write a timeline of the run to this file, as a self-contained page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs a scenario, prints its story, and returns whether it passed.
pub fn run(args: &ReplayArgs) -> Result<bool> {
    let ReplayArgs { which, log, save, html, json } = args;
    check_distinct(&[&which.file, log, save, html].map(Option::as_deref))?;
    let (world, scenario) = which.scenario()?;

    // Save before the run, during which the watchdog may end the process.
    if let Some(path) = save {
        file::write(path, &world.pinned(&scenario).text())?;
    }
    // A run that the watchdog ends must still print JSON.
    if *json {
        watchdog::report_with(|seed, what| {
            let violation = json!({ "property": RUNAWAY, "also": [], "what": what });
            let _ = text::print(&format!("{:#}", json!({ "seed": seed, "violation": violation })));
        });
    }

    let keep_text = true;
    let verdict = world.run_plan(&scenario, keep_text);
    if let (Some(path), Some(text)) = (log, &verdict.text) {
        file::write(path, text)?;
    }
    if let Some(path) = html {
        file::write(path, &story::timeline::html::<Store>(&scenario, &verdict))?;
    }

    if *json {
        text::print(&format!("{:#}", story::json::<Store>(&scenario, &verdict)))?;
    } else if let Some(file) = &which.file {
        text::print(&story::story_of_file::<Store>(file, &scenario, &verdict, text::width()))?;
    } else {
        text::print(&story::story::<Store>(&scenario, &verdict, text::width()))?;
    }

    // A pass would mislead if the scenario's drill was skipped. A drill that ran is tallied as a fault.
    if let Some(drill) = scenario.cluster.drill.map(<&str>::from)
        && verdict.violation.is_none()
        && verdict.tally.count(Topic::Fault, drill) == 0
    {
        text::print_stderr(&format!(
            "note: the drill ({drill}) did not run: it needs enough full servers with disks, and a ring that cannot change"
        ));
    }
    if let Some(reason) = generate::unfair(&scenario) {
        text::print_stderr(&format!(
            "note: this scenario exceeds the fault budget, so no guarantee applies: {reason}"
        ));
    }
    Ok(verdict.violation.is_none())
}
