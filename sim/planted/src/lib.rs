//! Planted bugs: real mistakes from other stores and from this one, as patches to this code. Each is applied to a copy
//! of the source tree, where every engine (a bug finder, such as the simulation or the model checker) listed in its
//! header must find it. A control run first checks that the engines find nothing in the unpatched copy.

mod bug_trees;
mod cache;
mod combine;
mod engine;
mod hunts;
mod patch;
mod report;
pub mod tree;

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use harness::text;
use indicatif::{ProgressBar, ProgressStyle};

use self::{
    bug_trees::BugTrees,
    cache::{ResultCache, Search},
    engine::Engine,
    patch::{Bug, Kind},
    report::{BugResult, Outcome},
    tree::root,
};

/// Refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

/// Plants the bugs in `only`, or all if it is empty, after a control run. Returns whether each was found within the
/// seed budget. With `hunts`, compares focused scenarios with plain seeds instead, over that many trials. Cached
/// results for the same tree are reused unless `no_cache` is set.
pub fn command(only: &[String], hunts: Option<u32>, no_cache: bool, json: bool) -> Result<bool> {
    let root = root()?;
    let all = patch::read(&root.join("sim/bugs"))?;
    let known: Vec<String> = all.iter().map(|bug| bug.id.clone()).collect();
    let bugs = select(all, only)?;
    let tree = root.join("target/bugs/tree");
    // Try all patches before building any, so that a stale one fails immediately.
    for bug in &bugs {
        if let Kind::Patch(patch, _) = &bug.kind {
            patch::patched(&root, patch).with_context(|| format!("the patch of {}", bug.id))?;
        }
    }
    let bar = if json { ProgressBar::hidden() } else { ProgressBar::new(bugs.len() as u64) };
    let style = "{elapsed_precise} {spinner} {pos}/{len} {wide_bar} {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("invalid progress bar template")?);
    // A build takes a minute; keep the elapsed time moving meanwhile.
    bar.enable_steady_tick(TICK);
    if let Some(times) = hunts {
        let trees = BugTrees::new(&root, &tree, &bugs, |progress| bar.set_message(progress))?;
        hunts::compare(&trees, &bugs, times, json, |progress| bar.set_message(progress))?;
        return Ok(true);
    }
    let mut cache = ResultCache::read(&root, root.join("target/bugs/kept.json"), no_cache)?;
    let planted = bugs.iter().filter(|bug| cache.found(bug).is_some()).count();
    if planted > 0 {
        let what = "bugs have cached results for this tree; --no-cache runs them again";
        text::tell(&format!("{planted} {what}"));
    }
    let trees = BugTrees::new(&root, &tree, &bugs, |progress| bar.set_message(progress))?;
    let control = control(&trees, &bugs, &mut cache, |progress| bar.set_message(progress))?;
    let page = root.join("docs/reports/bugs.md");
    let before = fs::read_to_string(&page).unwrap_or_default();
    let mut results = Vec::new();
    // Bugs that need their own tree go last, so that the shared tree is built only once.
    let mut bugs = bugs;
    bugs.sort_by_key(|bug| !trees.combined.numbers.contains_key(&bug.id));
    for bug in bugs {
        let result = plant(&trees, bug, &mut cache, |progress| bar.set_message(progress))?;
        // Bugs are slow to test, so report each one as it finishes, even without a terminal.
        bar.suspend(|| text::tell(&report::line(&result)));
        results.push(result);
        let text = report::page(&before, &results, &known);
        fs::write(&page, text).with_context(|| page.display().to_string())?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    results.sort_by(|a, b| a.id.cmp(&b.id));
    let is_full_run = only.is_empty();
    if json {
        text::print(&format!("{:#}", report::json(&results, &control, is_full_run)))?;
    } else {
        text::print(&report::table(&results, is_full_run, text::width()))?;
    }
    Ok(report::verdict(&results, is_full_run).0)
}

/// Returns whether the tree compiles with each bug in `only`, or with every bug if it is empty. A patch may still apply
/// after the code that it calls has changed.
///
/// # Errors
///
/// A patch does not apply, or a file cannot be written.
pub fn check(only: &[String]) -> Result<bool> {
    let root = root()?;
    let bugs = select(patch::read(&root.join("sim/bugs"))?, only)?;
    let tree = root.join("target/bugs/checked");
    let compiles = |what: &str| {
        text::tell(&format!("checking {what}"));
        tree::check(&root, &tree).inspect_err(|error| text::tell(&format!("{error:#}"))).is_ok()
    };
    let combined = combine::Combined::of(&root, &bugs)?;
    tree::lay(&root, &tree, &combined.files)?;
    let mut all_compile =
        compiles(&format!("the bugs that share a tree ({})", combined.numbers.len()));
    for bug in bugs.iter().filter(|bug| !combined.numbers.contains_key(&bug.id)) {
        if let Kind::Patch(patch, _) = &bug.kind {
            patch::apply(&root, &tree, patch)?;
            all_compile &= compiles(&bug.id);
        }
    }
    text::print(match all_compile {
        true => "verdict: all patches compile",
        false => {
            "verdict: a patch does not compile; find the failing line in sim/bugs and fix it there"
        }
    })?;
    Ok(all_compile)
}

/// Selects the bugs in `only`, by number or name, or all if it is empty.
fn select(mut bugs: Vec<Bug>, only: &[String]) -> Result<Vec<Bug>> {
    let number = |id: &str| id.split('-').next()?.parse::<u32>().ok();
    let is_match = |bug: &Bug, selector: &String| match selector.parse() {
        Ok(selector) => number(&bug.id) == Some(selector),
        Err(_) => bug.id == *selector,
    };
    for selector in only {
        let known = bugs.iter().map(|bug| bug.id.as_str()).collect::<Vec<_>>().join(", ");
        ensure!(
            bugs.iter().any(|bug| is_match(bug, selector)),
            "unknown bug {selector:?}; known bugs: {known}"
        );
    }
    bugs.retain(|bug| only.is_empty() || only.iter().any(|selector| is_match(bug, selector)));
    Ok(bugs)
}

/// The control run: runs each required engine on the unpatched tree, with the same seeds. If an engine fails there, its
/// failures with a planted bug prove nothing.
fn control(
    trees: &BugTrees<'_>,
    bugs: &[Bug],
    cache: &mut ResultCache,
    progress: impl Fn(String),
) -> Result<Vec<Engine>> {
    let planted = trees.plant_none()?;
    let mut engines_run = Vec::new();
    for engine in Engine::ALL {
        let of_engine = bugs.iter().filter(|bug| match &bug.kind {
            Kind::Patch(_, engines) => engines.contains(&engine),
            Kind::Impossible(_) => false,
        });
        let may_fail: Vec<String> = of_engine.flat_map(|bug| bug.may_fail.clone()).collect();
        if may_fail.is_empty() {
            continue;
        }
        engines_run.push(engine);
        let models = models(bugs);
        let search = Search {
            engine,
            may_fail: may_fail.iter().cloned().collect(),
            models: models.iter().cloned().collect(),
        };
        if cache.is_clean(&search) {
            continue;
        }
        let progress = |stage: &str| progress(format!("no bug, {}: {stage}", engine.name()));
        let found = engine.search(planted, &may_fail, &models, &progress);
        let found = found.with_context(|| format!("{}, with nothing planted", engine.name()))?;
        if let Some(found) = found {
            let (name, what, effort) = (engine.name(), found.describe(), found.effort);
            bail!("{name}: {what} fails after {effort} with no bug planted; fix that first");
        }
        cache.record_clean(search)?;
    }
    Ok(engines_run)
}

/// Returns the models that any of these bugs needs. Empty means all.
fn models(bugs: &[Bug]) -> Vec<String> {
    let model_bugs = bugs.iter().filter(|bug| match &bug.kind {
        Kind::Patch(_, engines) => engines.contains(&Engine::Model),
        Kind::Impossible(_) => false,
    });
    let named: Vec<&[String]> = model_bugs.map(|bug| &bug.models[..]).collect();
    if named.iter().any(|models| models.is_empty()) { Vec::new() } else { named.concat() }
}

fn plant(
    trees: &BugTrees<'_>,
    bug: Bug,
    cache: &mut ResultCache,
    progress: impl Fn(String),
) -> Result<BugResult> {
    let outcome = match (&bug.kind, cache.found(&bug)) {
        (Kind::Impossible(error), _) => Outcome::Impossible(error.clone()),
        (Kind::Patch(..), Some(found)) => Outcome::Searched(found),
        (Kind::Patch(patch, engines), None) => {
            let id = &bug.id;
            progress(format!("{id}: patching"));
            let planted = trees.plant(id, patch)?;
            let mut all = Vec::new();
            for engine in engines {
                let progress = |stage: &str| progress(format!("{id}, {}: {stage}", engine.name()));
                let found = engine.search(planted, &bug.may_fail, &bug.models, &progress);
                let found =
                    found.with_context(|| format!("{}, with {id} planted", engine.name()))?;
                all.push((*engine, found));
            }
            cache.record_results(&bug, &all)?;
            Outcome::Searched(all)
        }
    };
    let Bug { id, title, source, may_fail, no_replay, .. } = bug;
    Ok(BugResult { id, title, source, outcome, may_fail, no_replay })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_patch_applies_to_the_tree() {
        let root = root().unwrap();
        let bugs = patch::read(&root.join("sim/bugs")).unwrap();
        assert!(bugs.iter().any(|bug| bug.id == "canary"));
        for bug in bugs {
            if let Kind::Patch(patch, engines) = bug.kind {
                assert!(!engines.is_empty(), "{}: no engine", bug.id);
                patch::patched(&root, &patch)
                    .unwrap_or_else(|error| panic!("{}: {error:#}", bug.id));
            }
        }
    }

    #[test]
    fn bugs_are_selected_by_number_or_name() {
        let all = || patch::read(&root().unwrap().join("sim/bugs")).unwrap();
        let ids = |only: &[&str]| {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            let select = select(all(), &only)?;
            anyhow::Ok(select.into_iter().map(|bug| bug.id).collect::<Vec<_>>())
        };
        let both = ["02-lack-not-heard", "canary"];
        for only in [["2", "canary"], ["02", "canary"], both] {
            assert_eq!(ids(&only).unwrap(), both);
        }
        assert!(ids(&["0"]).is_err() && ids(&["lack"]).is_err());
        assert_eq!(ids(&[]).unwrap().len(), all().len());
    }

    /// Most bugs are compiled into one shared tree; every other patch costs a build of its own.
    #[test]
    fn most_patches_share_a_tree() {
        let root = root().unwrap();
        let bugs = patch::read(&root.join("sim/bugs")).unwrap();
        let combined = combine::Combined::of(&root, &bugs).unwrap();
        let is_alone = |bug: &&Bug| {
            matches!(bug.kind, Kind::Patch(..)) && !combined.numbers.contains_key(&bug.id)
        };
        let alone: Vec<&str> = bugs.iter().filter(is_alone).map(|bug| bug.id.as_str()).collect();
        assert!(alone.len() < 10, "{alone:?}");
    }
}
