//! Planted bugs: real mistakes from other stores and from this one, as patches to this code. Each is applied to a copy
//! of the source tree, where every engine that its patch names must find it. A control run first checks that the
//! engines find nothing in the unpatched copy.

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
    bug_trees::Nursery,
    cache::{Kept, Search},
    engine::Engine,
    patch::{Bug, Kind},
    report::{Came, Fate},
    tree::root,
};

/// Refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

/// Plants the bugs in `only`, or all if it is empty, after a control run. Returns whether each was found within the
/// seed budget. With `hunts`, compares coverage-guided search with plain seeds instead, over that many trials. Cached
/// results for the same tree are reused unless `no_cache` is set.
pub fn command(only: &[String], hunts: Option<u32>, anew: bool, json: bool) -> Result<bool> {
    let root = root()?;
    let all = patch::read(&root.join("sim/bugs"))?;
    let known: Vec<String> = all.iter().map(|bug| bug.id.clone()).collect();
    let bugs = chosen(all, only)?;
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
        let nursery = Nursery::new(&root, &tree, &bugs, |doing| bar.set_message(doing))?;
        hunts::compare(&nursery, &bugs, times, json, |doing| bar.set_message(doing))?;
        return Ok(true);
    }
    let mut kept = Kept::read(&root, root.join("target/bugs/kept.json"), anew)?;
    let planted = bugs.iter().filter(|bug| kept.found(bug).is_some()).count();
    if planted > 0 {
        let what = "bugs have cached results for this tree; --no-cache runs them again";
        text::tell(&format!("{planted} {what}"));
    }
    let nursery = Nursery::new(&root, &tree, &bugs, |doing| bar.set_message(doing))?;
    let control = control(&nursery, &bugs, &mut kept, |doing| bar.set_message(doing))?;
    let page = root.join("docs/reports/bugs.md");
    let before = fs::read_to_string(&page).unwrap_or_default();
    let mut fates = Vec::new();
    // Bugs that need their own tree go last, so that the shared tree is built only once.
    let mut bugs = bugs;
    bugs.sort_by_key(|bug| !nursery.combined.numbers.contains_key(&bug.id));
    for bug in bugs {
        let fate = plant(&nursery, bug, &mut kept, |doing| bar.set_message(doing))?;
        // Bugs are slow to test, so report each one as it finishes, even without a terminal.
        bar.suspend(|| text::tell(&report::line(&fate)));
        fates.push(fate);
        let text = report::page(&before, &fates, &known);
        fs::write(&page, text).with_context(|| page.display().to_string())?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    fates.sort_by(|a, b| a.id.cmp(&b.id));
    let are_all = only.is_empty();
    if json {
        text::print(&format!("{:#}", report::json(&fates, &control, are_all)))?;
    } else {
        text::print(&report::table(&fates, are_all, text::width()))?;
    }
    Ok(report::verdict(&fates, are_all).0)
}

/// Returns whether the tree compiles with each bug in `only`, or with every bug if it is empty. A patch may still apply
/// after the code that it calls has changed.
///
/// # Errors
///
/// A patch does not apply, or a file cannot be written.
pub fn check(only: &[String]) -> Result<bool> {
    let root = root()?;
    let bugs = chosen(patch::read(&root.join("sim/bugs"))?, only)?;
    let tree = root.join("target/bugs/checked");
    let compiles = |what: &str| {
        text::tell(&format!("checking {what}"));
        tree::check(&root, &tree).inspect_err(|why| text::tell(&format!("{why:#}"))).is_ok()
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
fn chosen(mut bugs: Vec<Bug>, only: &[String]) -> Result<Vec<Bug>> {
    let number = |id: &str| id.split('-').next()?.parse::<u32>().ok();
    let is_it = |bug: &Bug, one: &String| match one.parse() {
        Ok(one) => number(&bug.id) == Some(one),
        Err(_) => bug.id == *one,
    };
    for one in only {
        let known = bugs.iter().map(|bug| bug.id.as_str()).collect::<Vec<_>>().join(", ");
        ensure!(bugs.iter().any(|bug| is_it(bug, one)), "unknown bug {one:?}; known bugs: {known}");
    }
    bugs.retain(|bug| only.is_empty() || only.iter().any(|one| is_it(bug, one)));
    Ok(bugs)
}

/// The control run: runs each required engine on the unpatched tree, with the same seeds. If an engine fails there, its
/// failures with a planted bug prove nothing.
fn control(
    nursery: &Nursery<'_>,
    bugs: &[Bug],
    kept: &mut Kept,
    doing: impl Fn(String),
) -> Result<Vec<Engine>> {
    let planted = nursery.plant_none()?;
    let mut asked = Vec::new();
    for engine in Engine::EVERY {
        let of_engine = bugs.iter().filter(|bug| match &bug.kind {
            Kind::Patch(_, engines) => engines.contains(&engine),
            Kind::NoRoom(_) => false,
        });
        let may_fail: Vec<String> = of_engine.flat_map(|bug| bug.may_fail.clone()).collect();
        if may_fail.is_empty() {
            continue;
        }
        asked.push(engine);
        let models = models(bugs);
        let search = Search {
            engine,
            may_fail: may_fail.iter().cloned().collect(),
            models: models.iter().cloned().collect(),
        };
        if kept.is_clean(&search) {
            continue;
        }
        let doing = |stage: &str| doing(format!("no bug, {}: {stage}", engine.name()));
        let found = engine.search(planted, &may_fail, &models, &doing);
        let found = found.with_context(|| format!("{}, with nothing planted", engine.name()))?;
        if let Some(found) = found {
            let (name, what, effort) = (engine.name(), found.what(), found.effort);
            bail!("{name}: {what} fails after {effort} with no bug planted; fix that first");
        }
        kept.clean(search)?;
    }
    Ok(asked)
}

/// Returns the models that any of these bugs needs. Empty means all.
fn models(bugs: &[Bug]) -> Vec<String> {
    let asking = bugs.iter().filter(|bug| match &bug.kind {
        Kind::Patch(_, engines) => engines.contains(&Engine::Model),
        Kind::NoRoom(_) => false,
    });
    let named: Vec<&[String]> = asking.map(|bug| &bug.models[..]).collect();
    if named.iter().any(|models| models.is_empty()) { Vec::new() } else { named.concat() }
}

fn plant(nursery: &Nursery<'_>, bug: Bug, kept: &mut Kept, doing: impl Fn(String)) -> Result<Fate> {
    let came = match (&bug.kind, kept.found(&bug)) {
        (Kind::NoRoom(why), _) => Came::NoRoom(why.clone()),
        (Kind::Patch(..), Some(found)) => Came::Of(found),
        (Kind::Patch(patch, engines), None) => {
            let id = &bug.id;
            doing(format!("{id}: patching"));
            let planted = nursery.plant(id, patch)?;
            let mut all = Vec::new();
            for engine in engines {
                let doing = |stage: &str| doing(format!("{id}, {}: {stage}", engine.name()));
                let found = engine.search(planted, &bug.may_fail, &bug.models, &doing);
                let found =
                    found.with_context(|| format!("{}, with {id} planted", engine.name()))?;
                all.push((*engine, found));
            }
            kept.find(&bug, &all)?;
            Came::Of(all)
        }
    };
    let Bug { id, title, source, may_fail, no_replay, .. } = bug;
    Ok(Fate { id, title, source, came, may_fail, no_replay })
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
                patch::patched(&root, &patch).unwrap_or_else(|why| panic!("{}: {why:#}", bug.id));
            }
        }
    }

    #[test]
    fn a_bug_is_chosen_by_its_number_or_its_name() {
        let all = || patch::read(&root().unwrap().join("sim/bugs")).unwrap();
        let ids = |only: &[&str]| {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            let chosen = chosen(all(), &only)?;
            anyhow::Ok(chosen.into_iter().map(|bug| bug.id).collect::<Vec<_>>())
        };
        let both = ["02-lack-not-heard", "canary"];
        for only in [["2", "canary"], ["02", "canary"], both] {
            assert_eq!(ids(&only).unwrap(), both);
        }
        assert!(ids(&["0"]).is_err() && ids(&["lack"]).is_err());
        assert_eq!(ids(&[]).unwrap().len(), all().len());
    }

    /// Every patch outside the shared tree costs a build.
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
