//! Changes the core in many small ways, one at a time, and sees which of the checks notice: `cargo run --release -p
//! mutants`. All changes are built at once, and a variable turns one on: a build each would take days.
//!
//! Source: Untch, Offutt and Harrold, "Mutation Analysis Using Mutant Schemata" (1993).

mod cache;
mod checkers;
mod mutants;
mod report;
mod sites;
#[expect(dead_code, reason = "it is built into the changed core")]
mod switch;

use std::{
    fs,
    process::ExitCode,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use clap::Parser;
use harness::text;
use indicatif::{ProgressBar, ProgressStyle};
use planted::tree::{digest, root};

use self::{
    cache::Kept,
    checkers::Judge,
    report::{Fate, LEAST_CAUGHT, Matrix},
};

/// Changes the core in many small ways, and sees which of the checks notice.
#[derive(Parser)]
#[command(name = "mutants", version)]
struct Cli {
    /// How many of all changes are tried.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    draw: u32,
    /// Which ones: each seed draws others.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Take no further one after so many minutes.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// How many are looked at beside each other. Unless told, as many as there are cores.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Ask about those, too, that were looked at before.
    #[arg(long)]
    anew: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::tell(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

fn run(cli: &Cli) -> Result<bool> {
    let root = root()?;
    let tree = root.join("target/bugs/mutants");
    let drawn = usize::try_from(cli.draw)?;
    let draw = mutants::draw(&root, drawn, cli.seed)?;
    let there = draw.there;
    let kept = root.join("target/bugs/mutants.json");
    let kept = Kept::read(&kept, digest(&root)?, cli.anew);
    let bar = if cli.json { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = "{elapsed_precise} {spinner} {pos}/{len} {wide_bar} {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("the progress bar's template")?);
    bar.enable_steady_tick(Duration::from_millis(200));
    let mutants = mutants::plant(&root, &tree, draw, |doing| bar.set_message(doing))?;
    let judges = checkers::all(&tree, |doing| bar.set_message(doing))?;
    bar.set_length(mutants.len() as u64);
    let reasons = root.join("sim/mutants/survivors.txt");
    let reasons = fs::read_to_string(&reasons).with_context(|| reasons.display().to_string())?;
    let reasons = report::reasons(&reasons);
    let until = cli.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let cores = || thread::available_parallelism().map_or(1, usize::from);
    let jobs = cli.jobs.map_or_else(cores, usize::from);
    let names: Vec<&'static str> = judges.iter().map(|judge| judge.name).collect();
    let known = mutants::mixed(mutants, cli.seed).into_iter().map(|mutant| {
        let words = kept.words(&mutant, &names, reasons.contains_key(&mutant.place()));
        Fate { mutant, words }
    });
    let (mut fates, left): (Vec<_>, Vec<_>) =
        known.partition(|fate| next_judge(fate, &judges).is_none());
    bar.inc(fates.len() as u64);
    fates.extend(judge(&left, &judges, &Mutex::new(kept), (until, jobs), &bar)?);
    fates.sort_by_key(|fate| fate.mutant.number);
    bar.finish_and_clear();
    let matrix = Matrix { fates, there, drawn: drawn.min(there), reasons };
    let page = root.join("docs/reports/mutants.md");
    fs::write(&page, matrix.page()).with_context(|| page.display().to_string())?;
    match cli.json {
        true => text::print(&format!("{:#}", matrix.json()))?,
        false => text::print(&matrix.page())?,
    }
    Ok(matrix.score() >= LEAST_CAUGHT)
}

/// Lets the judges look at each mutant who did not yet, at so many beside each other, until it is time to end.
fn judge(
    known: &[Fate],
    judges: &[Judge],
    kept: &Mutex<Kept>,
    (until, jobs): (Option<Instant>, usize),
    bar: &ProgressBar,
) -> Result<Vec<Fate>> {
    let (next, fates) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || -> Result<()> {
        let is_over = || until.is_some_and(|until| Instant::now() >= until);
        while let Some(known) = known.get(next.fetch_add(1, Relaxed)).filter(|_| !is_over()) {
            let mut fate = known.clone();
            while let Some(judge) = next_judge(&fate, judges) {
                let word = judge.look(&fate.mutant).with_context(|| fate.mutant.name())?;
                fate.words.push((judge.name, word));
            }
            if !fate.is_caught() {
                bar.suspend(|| text::tell(&format!("nobody notices {}", fate.mutant.name())));
            }
            lock(kept).note(&fate.mutant, &fate.words)?;
            lock(&fates).push(fate);
            bar.inc(1);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let mut ended = workers.into_iter().map(|worker| worker.join());
        ended.try_for_each(|ended| ended.map_err(|_| anyhow!("a thread panicked"))?)
    })?;
    Ok(fates.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Who has still to look at a mutant.
fn next_judge<'a>(fate: &Fate, judges: &'a [Judge]) -> Option<&'a Judge> {
    let has_spoken = |judge: &Judge| fate.words.iter().any(|(name, _)| *name == judge.name);
    let mut left = judges.iter().filter(|judge| !has_spoken(judge));
    left.find(|judge| judge.looks_at(&fate.mutant, fate.is_caught()))
}

/// Nobody panics while he holds one.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
