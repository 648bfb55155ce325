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

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Parser;
use harness::low_level::text;
use indicatif::{ProgressBar, ProgressStyle};
use planted::tree::{digest, root};

use self::{
    cache::VerdictCache,
    checkers::Engine,
    report::{MIN_SCORE_PERCENT, Matrix, MutantResult},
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
    /// Mutate only the files whose paths contain one of these words, separated by commas.
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    files: Vec<String>,
    /// Test with the simulations alone, which build much sooner.
    #[arg(long)]
    simulation_only: bool,
    /// Start no more mutants after this many minutes.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Number of mutants to test in parallel [default: number of cores]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Ignore cached results.
    #[arg(long)]
    no_cache: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            text::print_stderr(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}

fn run(cli: &Cli) -> Result<bool> {
    let root = root()?;
    let tree = root.join("target/bugs/mutants");
    let drawn = usize::try_from(cli.draw)?;
    let draw = mutants::draw(&root, &cli.files, drawn, cli.seed)?;
    let candidates = draw.candidates;
    ensure!(candidates > 0, "no file of the core with code to mutate matches --files");
    let cache = root.join("target/bugs/mutants.json");
    let cache = VerdictCache::read(&cache, digest(&root)?, cli.no_cache);
    let bar = if cli.json { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = "{elapsed_precise} {spinner} {pos}/{len} {wide_bar} {msg}";
    bar.set_style(ProgressStyle::with_template(style).context("invalid progress bar template")?);
    bar.enable_steady_tick(Duration::from_millis(200));
    let mutants = mutants::plant(&root, &tree, draw, |stage| bar.set_message(stage))?;
    let engines = checkers::all(&tree, cli.simulation_only, |stage| bar.set_message(stage))?;
    bar.set_length(mutants.len() as u64);
    let reasons = root.join("sim/mutants/survivors.txt");
    let reasons = fs::read_to_string(&reasons).with_context(|| reasons.display().to_string())?;
    let reasons = report::reasons(&reasons);
    let deadline = cli.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let cores = || thread::available_parallelism().map_or(1, usize::from);
    let jobs = cli.jobs.map_or_else(cores, usize::from);
    let names: Vec<&'static str> = engines.iter().map(|engine| engine.name).collect();
    let known = mutants::shuffled(mutants, cli.seed).into_iter().map(|mutant| {
        let verdicts = cache.words(&mutant, &names, reasons.contains_key(&mutant.place()));
        MutantResult { mutant, verdicts }
    });
    let (mut results, remaining): (Vec<_>, Vec<_>) =
        known.partition(|result| next_engine(result, &engines).is_none());
    bar.inc(results.len() as u64);
    results.extend(test_mutants(&remaining, &engines, &Mutex::new(cache), (deadline, jobs), &bar)?);
    results.sort_by_key(|result| result.mutant.number);
    bar.finish_and_clear();
    let matrix = Matrix { results, candidates, drawn: drawn.min(candidates), reasons };
    let page = root.join("docs/reports/mutants.md");
    fs::write(&page, matrix.page()).with_context(|| page.display().to_string())?;
    if cli.json {
        text::print(&format!("{:#}", matrix.json()))?;
    } else {
        text::print(&matrix.page())?;
    }
    Ok(matrix.score() >= MIN_SCORE_PERCENT)
}

/// Runs the remaining engines on each mutant, on `jobs` threads, until the deadline.
fn test_mutants(
    known: &[MutantResult],
    engines: &[Engine],
    cache: &Mutex<VerdictCache>,
    (deadline, jobs): (Option<Instant>, usize),
    bar: &ProgressBar,
) -> Result<Vec<MutantResult>> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let work = || -> Result<()> {
        let is_over = || deadline.is_some_and(|deadline| Instant::now() >= deadline);
        while let Some(known) = known.get(next.fetch_add(1, Relaxed)).filter(|_| !is_over()) {
            let mut result = known.clone();
            while let Some(engine) = next_engine(&result, engines) {
                let verdict =
                    engine.test_mutant(&result.mutant).with_context(|| result.mutant.name())?;
                result.verdicts.push((engine.name, verdict));
            }
            if !result.is_caught() {
                bar.suspend(|| text::print_stderr(&format!("survived: {}", result.mutant.name())));
            }
            lock(cache).note(&result.mutant, &result.verdicts)?;
            lock(&results).push(result);
            bar.inc(1);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let mut ended = workers.into_iter().map(|worker| worker.join());
        ended.try_for_each(|ended| ended.map_err(|_| anyhow!("a thread panicked"))?)
    })?;
    Ok(results.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Returns the next engine that still has to test a mutant.
fn next_engine<'a>(result: &MutantResult, engines: &'a [Engine]) -> Option<&'a Engine> {
    let has_run = |engine: &Engine| result.verdicts.iter().any(|(name, _)| *name == engine.name);
    let mut remaining = engines.iter().filter(|engine| !has_run(engine));
    remaining.find(|engine| engine.applies_to(&result.mutant, result.is_caught()))
}

/// Locks a mutex, ignoring poisoning: no thread panics while it holds one.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
