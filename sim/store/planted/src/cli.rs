//! `cargo sim bugs`.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use sim_engine::low_level::text;

use crate::{
    engine::Engine,
    patch::{self, Bug, Kind},
    programs::{Program, Programs},
    report::{self, BugResult, Outcome},
    search::Search,
    tree::{PATCHES, root},
};

/// Refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);
/// The directory of the witnesses, beside the patches.
const WITNESSES: &str = "witnesses";

/// The options of `cargo sim bugs`.
#[derive(Args, Debug, Default)]
pub struct Options {
    /// Replay each bug's stored witness, with the bug and without, and search only for the bugs that have none.
    #[arg(long, conflicts_with_all = ["check", "with"])]
    quick: bool,
    /// Only these bugs: numbers or names, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Take the patches from this directory, such as a blind set [default: sim/store/bugs].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Run `cargo sim` with this bug enabled, and with the arguments after `--`.
    #[arg(long, value_name = "BUG", conflicts_with_all = ["only", "check", "json", "verbose"])]
    with: Option<String>,
    /// The arguments of `cargo sim`, for --with.
    #[arg(last = true)]
    arguments: Vec<OsString>,
    /// Only check that the tree compiles with the bugs.
    #[arg(long, conflicts_with = "json")]
    check: bool,
    /// Also print a table with a row for each bug and engine.
    #[arg(long, short)]
    verbose: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Options {
    /// Runs the command, and returns whether it passed.
    ///
    /// # Errors
    ///
    /// A bug is unknown, a patch does not apply, the tree does not build, or a file cannot be written.
    pub fn run(&self) -> Result<bool> {
        ensure!(
            self.with.is_some() || self.arguments.is_empty(),
            "the arguments after `--` need --with BUG"
        );
        let root = root()?;
        let dir = self.dir.clone().unwrap_or_else(|| root.join(PATCHES));
        let all = patch::read(&dir)?;
        let bugs =
            select(&all, if self.with.is_some() { self.with.as_slice() } else { &self.only })?;
        if self.quick && engines(&bugs).is_empty() {
            bail!(
                "nothing to replay: the design rules out these bugs, as their .absent files explain"
            );
        }
        // The tree has every bug, so that another selection needs no new build.
        let mut programs = Programs::new(&root, &all)?;
        if self.check {
            return check(&programs);
        }
        if self.with.is_some() {
            return self.run_with(&mut programs, &bugs);
        }
        let bar = self.progress_bar(bugs.len())?;
        let mut needed: BTreeSet<_> = engines(&bugs).into_iter().map(Program::of).collect();
        if needed.contains(&Program::Model) {
            // It replays the counterexamples.
            needed.insert(Program::Sim);
        }
        build(&mut programs, needed, &bar)?;
        let mut results = Vec::new();
        for bug in &bugs {
            let search = Search { programs: &programs, bug, witnesses: &dir.join(WITNESSES) };
            results.push(self.test(&search, &bar));
            bar.inc(1);
        }
        bar.finish_and_clear();

        if !self.quick && self.is_full_run() {
            write_page(&root, &results)?;
        }
        self.report(&results, &engines(&bugs))
    }

    fn progress_bar(&self, bugs: usize) -> Result<ProgressBar> {
        let bar = if self.json { ProgressBar::hidden() } else { ProgressBar::new(bugs as u64) };
        let style = "{elapsed_precise} {spinner} {pos}/{len} {wide_bar} {msg}";
        bar.set_style(
            ProgressStyle::with_template(style).context("invalid progress bar template")?,
        );
        bar.enable_steady_tick(TICK);
        Ok(bar)
    }

    /// Runs the simulator with one bug, and returns whether it passed.
    fn run_with(&self, programs: &mut Programs, bugs: &[&Bug]) -> Result<bool> {
        let [bug] = bugs else { bail!("{} bugs have that number; give a name", bugs.len()) };
        if let Kind::Impossible(reason) = &bug.kind {
            bail!("{} has no patch, because the design rules it out: {reason}", bug.id);
        }
        // It would wait for this run's lock.
        ensure!(self.arguments.first().is_none_or(|it| it != "bugs"), "--with cannot run `bugs`");
        let bar = self.progress_bar(1)?;
        build(programs, [Program::Sim].into(), &bar)?;
        bar.finish_and_clear();
        let status = programs.command(Program::Sim, Some(bug)).args(&self.arguments).status()?;
        match status.code() {
            Some(0) => Ok(true),
            Some(1) => {
                let command = format!("{} --with {} --", self.command(), bug.id);
                text::print_stderr(&format!(
                    "to replay with the bug, replace `cargo sim` by `{command}`"
                ));
                Ok(false)
            }
            _ => bail!("the simulator failed ({status})"),
        }
    }

    /// Tests one bug with each of its engines.
    fn test(&self, search: &Search<'_>, bar: &ProgressBar) -> BugResult {
        let bug = search.bug;
        let find = |engine: Engine| {
            bar.set_message(format!("{}, {}", bug.id, engine.name()));
            let found = if self.quick { search.run_quickly(engine) } else { search.run(engine) };
            if let Err(error) = &found {
                bar.suspend(|| {
                    text::print_stderr(&format!("{}, {}: {error:#}", bug.id, engine.name()))
                });
            }
            (engine, found.ok())
        };
        let outcome = match &bug.kind {
            Kind::Impossible(reason) => Outcome::Impossible(reason.clone()),
            Kind::Patch(_, engines) => {
                Outcome::Searched(engines.iter().copied().map(find).collect())
            }
        };
        let Bug { id, title, source, may_fail, no_replay, .. } = bug.clone();
        let result = BugResult { id, title, source, outcome, may_fail, no_replay };
        if !self.quick {
            // A search is slow, so report each one as it finishes, even without a terminal.
            bar.suspend(|| text::print_stderr(&report::line(&result)));
        }
        result
    }

    /// Prints the results, and returns whether every bug was found.
    fn report(&self, results: &[BugResult], engines: &[Engine]) -> Result<bool> {
        let is_full_run = self.is_full_run();
        let missed: Vec<&str> =
            results.iter().filter(|result| !result.is_found()).map(|result| &*result.id).collect();
        if self.quick && !missed.is_empty() {
            let command = self.command();
            let missed = missed.join(",");
            text::print_stderr(&format!("to search for new witnesses: {command} --only {missed}"));
        }
        if self.json {
            text::print(&format!("{:#}", report::json(results, engines, is_full_run)))?;
        } else {
            if self.verbose {
                text::print(&report::table(results, text::width()))?;
            }
            text::print(&report::totals(results, is_full_run))?;
        }
        Ok(report::verdict(results, is_full_run).0)
    }

    fn is_full_run(&self) -> bool {
        self.only.is_empty() && self.dir.is_none()
    }

    /// Returns the command for this set of bugs.
    fn command(&self) -> String {
        let dir = self.dir.as_ref().map(|dir| format!(" --dir {dir:?}"));
        format!("cargo sim bugs{}", dir.unwrap_or_default())
    }
}

fn build(programs: &mut Programs, needed: BTreeSet<Program>, bar: &ProgressBar) -> Result<()> {
    bar.set_message("compiling");
    programs.build(needed, |name| {
        bar.suspend(|| text::print_stderr(&format!("building `{name}` with the bugs")))
    })
}

fn check(programs: &Programs) -> Result<bool> {
    text::print_stderr("checking the tree with all bugs");
    let compiles =
        programs.check().inspect_err(|error| text::print_stderr(&format!("{error:#}"))).is_ok();
    text::print(if compiles {
        "verdict: all patches compile"
    } else {
        "verdict: a patch does not compile; find the failing line among the patches and fix it there"
    })?;
    Ok(compiles)
}

/// Returns the engines that any of these bugs needs.
fn engines(bugs: &[&Bug]) -> Vec<Engine> {
    let is_needed = |engine: &Engine| bugs.iter().any(|bug| bug.engines().contains(engine));
    Engine::ALL.into_iter().filter(is_needed).collect()
}

fn write_page(root: &Path, results: &[BugResult]) -> Result<()> {
    let path = root.join("docs/reports/bugs.md");
    fs::write(&path, report::page(results)).with_context(|| path.display().to_string())
}

/// Selects the bugs in `only`, by number or name, or all if it is empty.
fn select<'a>(bugs: &'a [Bug], only: &[String]) -> Result<Vec<&'a Bug>> {
    let number = |id: &str| id.split('-').next()?.parse::<u32>().ok();
    let is_match = |bug: &Bug, selector: &String| match selector.trim().parse() {
        Ok(selector) => number(&bug.id) == Some(selector),
        Err(_) => bug.id == selector.trim().trim_end_matches(".patch"),
    };
    for selector in only {
        ensure!(
            bugs.iter().any(|bug| is_match(bug, selector)),
            "unknown bug {selector:?}; known bugs: {}",
            bugs.iter().map(|bug| bug.id.as_str()).collect::<Vec<_>>().join(", ")
        );
    }
    let is_selected = |bug: &&Bug| only.is_empty() || only.iter().any(|it| is_match(bug, it));
    Ok(bugs.iter().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::witness::Witness;

    fn all() -> Vec<Bug> {
        patch::read(&root().unwrap().join(PATCHES)).unwrap()
    }

    /// Only a blind set may rely on the defaults.
    #[test]
    fn every_bug_has_its_headers() {
        for bug in all() {
            assert!(!bug.title.is_empty(), "{}", bug.id);
            assert!(!bug.source.is_empty(), "{}", bug.id);
            assert_eq!(bug.may_fail.is_empty(), bug.engines().is_empty(), "{}", bug.id);
            assert_eq!(
                bug.models.is_empty(),
                !bug.engines().contains(&Engine::Model),
                "{}",
                bug.id
            );
        }
    }

    #[test]
    fn witness_files_match_the_bugs() {
        let dir = root().unwrap().join(PATCHES).join(WITNESSES);
        let mut unused: BTreeSet<_> =
            fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        for bug in all() {
            for engine in bug.engines() {
                let witness = Witness::of(&bug, *engine, &dir);
                let is_stored = witness.file().is_some_and(|file| unused.remove(file));
                match witness {
                    Witness::Counterexample(file) => assert!(is_stored, "{file:?} is missing"),
                    Witness::Tests(_, names) => {
                        assert!(!names.is_empty(), "{} names no test", bug.id)
                    }
                    // Without a file, the bug is searched for.
                    Witness::Seed(_) | Witness::Scenario(..) => {}
                }
            }
        }
        assert!(unused.is_empty(), "unused: {unused:#?}");
    }

    #[test]
    fn bugs_are_selected_by_number_or_name() {
        let all = all();
        let ids = |only: &[&str]| {
            let only: Vec<String> = only.iter().map(ToString::to_string).collect();
            anyhow::Ok(select(&all, &only)?.iter().map(|bug| bug.id.clone()).collect::<Vec<_>>())
        };
        let both = ["02-lack-not-heard", "canary"];
        for only in [["2", "canary"], [" 02", " canary.patch"], both] {
            assert_eq!(ids(&only).unwrap(), both);
        }
        assert!(ids(&["0"]).is_err());
        assert!(ids(&["lack"]).unwrap_err().to_string().contains("02-lack-not-heard"));
        assert_eq!(ids(&[]).unwrap().len(), all.len());
    }
}
