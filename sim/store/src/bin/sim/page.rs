//! The page with which a quick run ends.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use sim::{commands::failed_seeds, scenario::file, system::Store};
use sim_engine::low_level::story::timeline;

use crate::mix::Part;

/// The smallest cluster that shows quorums.
const NODES: u32 = 3;

/// Draws one of the runs of a sweep, and returns the path of the page.
///
/// It chooses from the part with the most seeds, whose runs are short enough to read. It prefers [`NODES`] nodes, and then
/// many faults.
pub fn write(parts: &[Part]) -> Result<PathBuf> {
    let Part { settings, sweep, .. } =
        parts.iter().max_by_key(|part| part.sweep.seeds).context("the sweep has no part")?;
    let plans = (0..sweep.seeds).map(|index| settings.scenario(sweep.from + index));
    let plan = plans
        .max_by_key(|plan| (plan.cluster.nodes == NODES, plan.faults.len()))
        .context("the sweep has no seed")?;

    let keep_text = true;
    let verdict = settings.world().run_plan(&plan, keep_text);
    let path = failed_seeds::file("quick.html")?;
    file::write(&path, &timeline::html::<Store>(&plan, &verdict))?;
    Ok(path)
}
