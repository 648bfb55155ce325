//! Mutation testing of the core: `cargo run --release -p mutants` applies many small changes, one at a time, and
//! reports which engines detect each. All mutants are compiled together and selected by an environment variable,
//! because one build per mutant would take days.
//!
//! Source: Untch, Offutt and Harrold, "Mutation Analysis Using Mutant Schemata" (1993).

mod cache;
mod checkers;
mod mutants;
mod report;
mod sites;
#[expect(dead_code, reason = "it is compiled into the mutated core")]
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

/// Run mutation tests on the core, and report which engines detect each mutant.
#[derive(Parser)]
#[command(name = "mutants", version)]
struct Cli {
    /// Number of mutants to sample.
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    draw: u32,
    /// Seed that selects the sample.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Start no more mutants after this many minutes.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Number of mutants to test in parallel [default: number of cores]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Ignore cached results.
    #[arg(long = "no-cache", alias = "anew")]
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
    bar.set_style(ProgressStyle::with_template(style).context("invalid progress bar template")?);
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
    fates.extend(test_mutants(&left, &judges, &Mutex::new(kept), (until, jobs), &bar)?);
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

/// Runs the remaining engines on each mutant, on `jobs` threads, until the deadline.
fn test_mutants(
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
                bar.suspend(|| text::tell(&format!("survived: {}", fate.mutant.name())));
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

/// Returns the next engine that still has to test a mutant.
fn next_judge<'a>(fate: &Fate, judges: &'a [Judge]) -> Option<&'a Judge> {
    let has_spoken = |judge: &Judge| fate.words.iter().any(|(name, _)| *name == judge.name);
    let mut left = judges.iter().filter(|judge| !has_spoken(judge));
    left.find(|judge| judge.looks_at(&fate.mutant, fate.is_caught()))
}

/// Locks a mutex, ignoring poisoning: no thread panics while it holds one.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
