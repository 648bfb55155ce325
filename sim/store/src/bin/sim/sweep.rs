//! Sweeps: an entire one, one shard of one, and the merge of its shards.
//!
//! A *sweep* runs a range of seeds. A *shard* is the share of them that one process runs. The *mix* is the
//! default sweep, which has all kinds of scenario.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Mutex,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use sim::{
    commands::failed_seeds,
    properties::catalog,
    watchdog::{self, RUNAWAY},
};
use sim_engine::{
    explore::shard::run::{ShardEnd, ShardRun},
    low_level::{
        shard::{self, Shard},
        sweep::{self, Sweep, SweepResult},
        text,
    },
    util::interrupt,
};

use crate::{
    args::{SECONDS_PER_DAY, Settings, jobs_or_cores, time_budget},
    mix::{self, Part, Size},
    report::{Format, Report, Scope},
};

/// The number of seeds if options select a single kind of scenario.
const DEFAULT_SEEDS: u64 = 400;
/// With `--fresh`, each day has this many seeds of its own.
const SEEDS_PER_DAY: u64 = 1_000_000;
/// One in this many seeds of the mix renders its log. A failure is reported as text, so that must be tested before
/// there is one.
const RENDER_EVERY: u64 = 16;
/// The refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);
/// The options that do not apply to the mix.
const SINGLE_KIND_OPTIONS: [&str; 13] = [
    "seeds",
    "logs",
    "shard",
    "world",
    "nodes",
    "replication",
    "ops",
    "level",
    "focused",
    "aimed",
    "zones",
    "edge_cases",
    "runbook",
];

#[derive(Args)]
pub struct SweepArgs {
    /// Number of seeds to run [default: the mix, or 400 if another option selects scenarios or seeds].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Run the mix with this many times its seeds. Combines with --from and --fresh.
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    #[arg(conflicts_with_all = SINGLE_KIND_OPTIONS)]
    mix: Option<u64>,
    /// Run a tenth of the mix, without its coverage assertions. Combines with --from and --fresh.
    #[arg(long, conflicts_with_all = SINGLE_KIND_OPTIONS, conflicts_with_all = ["mix", "dense"])]
    sample: bool,
    /// Run a few seeds of the mix, and draw one run on a page. `cargo sim-quick` does so with a shorter build.
    #[arg(long, conflicts_with_all = SINGLE_KIND_OPTIONS, conflicts_with_all = ["mix", "sample", "dense"])]
    quick: bool,
    /// The first seed [default: 0].
    #[arg(long)]
    from: Option<u64>,
    /// Start from a seed derived from today's date.
    #[arg(long, conflicts_with = "from")]
    fresh: bool,
    /// Number of seeds to run in parallel [default: the number of cores].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Stop at the first seed that fails.
    #[arg(long)]
    stop_at_first: bool,
    /// Write each seed's event log to this directory.
    #[arg(long)]
    logs: Option<PathBuf>,
    /// Run only part I of N of the seeds, counting from 1. `merge` combines the parts and judges coverage.
    #[arg(long, value_name = "I/N", requires = "out")]
    shard: Option<Shard>,
    /// Write the shard's result to this file.
    #[arg(long, value_name = "FILE", requires = "shard")]
    out: Option<PathBuf>,
    /// Save the shard's progress in its file as it goes, and continue from that file if it exists.
    #[arg(long, requires = "shard")]
    resume: bool,
    /// Start no seed once the shard has run for this long, such as 90s or 8h. The time before a --resume counts.
    #[arg(long, requires = "shard", value_parser = time_budget)]
    time: Option<Duration>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    format: Format,
}

impl SweepArgs {
    /// Returns the size of the mix, unless an option selects a single kind of scenario.
    fn mix_size(&self) -> Option<Size> {
        if self.quick {
            return Some(Size::Quick);
        }
        if self.sample {
            return Some(Size::Sample);
        }
        if let Some(factor) = self.mix {
            return Some(Size::Times(factor));
        }

        let selects_seeds = self.seeds.is_some() || self.from.is_some() || self.fresh;
        let is_single =
            selects_seeds || self.settings.selects() || self.logs.is_some() || self.shard.is_some();
        if is_single { None } else { Some(Size::Times(1)) }
    }

    fn first_seed(&self) -> u64 {
        if self.fresh
            && let Ok(now) = SystemTime::now().duration_since(UNIX_EPOCH)
        {
            let day = now.as_secs() / SECONDS_PER_DAY;
            return day * SEEDS_PER_DAY;
        }
        self.from.unwrap_or(0)
    }

    /// Returns the entire sweep, of which a shard runs a part.
    fn whole(&self) -> Result<Sweep> {
        let from = self.first_seed();
        let seeds = match self.mix_size() {
            Some(size) => mix::max_seeds(size),
            None => self.seeds.unwrap_or(DEFAULT_SEEDS),
        };

        ensure!(
            !self.fresh || self.shard.is_none(),
            "shards that start on different days would disagree on --fresh; give every shard --from {from} instead"
        );
        ensure!(
            from.checked_add(seeds - 1).is_some(),
            "seeds end at 18446744073709551615; lower --from or --seeds"
        );

        Ok(Sweep {
            from,
            seeds,
            jobs: jobs_or_cores(self.jobs),
            stop_at_first: self.stop_at_first,
            logs: self.logs.clone(),
        })
    }
}

#[derive(Args)]
pub struct MergeArgs {
    /// The files that `--out` wrote, one for each shard, in any order.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    format: Format,
}

/// Runs a sweep or one of its shards, and returns its exit code.
pub fn run(args: &SweepArgs) -> Result<ExitCode> {
    let whole = args.whole()?;
    let settings = &args.settings;
    settings.check()?;

    // The parser accepts `--shard` and `--out` only together.
    if let Some((shard, out)) = args.shard.zip(args.out.as_deref()) {
        return run_shard(args, whole, shard, out);
    }

    let run = |settings: &Settings, sweep: &Sweep| Ok(run_seeds(args, settings, sweep, None)?.0);
    let Some(size) = args.mix_size() else {
        let swept = run(settings, &whole)?;
        let parts = &[Part { settings: settings.clone(), sweep: whole, swept }];
        return Report { parts, scope: Scope::Whole }.print(&args.format).map(exit_code);
    };

    let parts = mix::run(&whole, size, run)?;
    let scope = match size {
        Size::Quick => Scope::Quick,
        Size::Sample => Scope::Sample,
        Size::Times(_) => Scope::Whole,
    };
    Report { parts: &parts, scope }.print(&args.format).map(exit_code)
}

pub fn exit_code(has_passed: bool) -> ExitCode {
    ExitCode::from(u8::from(!has_passed))
}

fn run_shard(args: &SweepArgs, whole: Sweep, shard: Shard, out: &Path) -> Result<ExitCode> {
    let _signals = interrupt::catch_signals();
    let settings = &args.settings;
    let mut run = ShardRun::new(out, shard, &whole, &settings.identity(), args.time)?;
    if args.resume {
        run = run.resume()?;
    }
    let (swept, end) = match run.finished() {
        Some(ended) => ended,
        None => run_seeds(args, settings, run.part(), Some(&run))?,
    };

    let parts = &[Part { settings: settings.clone(), sweep: run.part().clone(), swept }];
    let printed = Report { parts, scope: Scope::Shard(shard, end) }.print(&args.format);

    // Even after a failure, the exit code must make a scheduler run the shard again.
    match end {
        ShardEnd::Interrupted(signal) => Ok(signal.exit_code().into()),
        _ => printed.map(exit_code),
    }
}

/// Merges the shards of a sweep, and returns whether it passed.
pub fn merge(args: &MergeArgs) -> Result<bool> {
    let merged = shard::merge(&args.files)?;

    // This executable supplies the coverage assertions, and shrinks the failures.
    let theirs = &merged.identity.build;
    let ours = shard::build_id();
    ensure!(
        *theirs == ours,
        "{} comes from build {theirs}, but this is build {ours}; merge with the executable that ran the shards",
        args.files[0].display()
    );

    let settings = Settings::of(&merged.identity)?;
    let whole = Sweep { jobs: jobs_or_cores(None), ..merged.sweep };
    let parts = &[Part { settings, sweep: whole, swept: merged.swept }];
    Report { parts, scope: Scope::Merged }.print(&args.format)
}

/// Runs a range of seeds of one kind of scenario, and shows the progress. Only a `shard` has another end than completion.
fn run_seeds(
    args: &SweepArgs,
    settings: &Settings,
    config: &Sweep,
    shard: Option<&ShardRun>,
) -> Result<(SweepResult, ShardEnd)> {
    #[cfg(not(madsim))]
    ensure!(settings.world() == sim::runner::World::Node, sim::servers::NEEDS_MADSIM);

    let flags = settings.flags();
    let is_mix = args.mix_size().is_some();

    // A shard is empty if there are more shards than seeds, and a quick run leaves out some parts.
    let is_quiet = args.format.json || config.seeds == 0;
    if !is_quiet {
        let Sweep { from, jobs, .. } = config;
        let last = from + (config.seeds - 1);
        let kind = if is_mix { flags.as_str() } else { "" };
        text::print_stderr(&format!("simulating seeds {from} to {last}{kind}, {jobs} at a time"));
    }
    let bar = progress_bar(config.seeds, is_quiet)?;
    report_runaways(flags, args.format.json);

    // A sweep reruns seeds to check their determinism, so this set keeps a failure from being reported twice.
    let reported = Mutex::new(BTreeSet::new());
    let run_seed = |seed: u64, keep_text| {
        let tests_rendering = is_mix && seed.is_multiple_of(RENDER_EVERY);
        let plan = settings.scenario(seed);
        let verdict = settings.world().run_plan(&plan, keep_text || tests_rendering);

        if let Some(violation) = &verdict.violation {
            let is_new = reported.lock().expect("lock is not poisoned").insert(seed);
            if is_new {
                // Report immediately, in case the user interrupts the sweep.
                let label = catalog::label(violation.property);
                bar.suspend(|| text::print_stderr(&format!("seed {seed} FAILED {label}")));
            }
        }
        verdict
    };

    let progress = |done| bar.set_position(done);
    let ended = match shard {
        Some(shard) => shard.sweep(run_seed, progress),
        None => sweep::sweep(config, run_seed, progress).map(|swept| (swept, ShardEnd::Complete)),
    };
    bar.finish_and_clear();

    // The error of a shard's file names that file.
    ended.map_err(|error| match &config.logs {
        Some(dir) if error.get_ref().is_none() => {
            anyhow!(error).context(format!("failed to write the logs to {}", dir.display()))
        }
        _ => error.into(),
    })
}

fn progress_bar(seeds: u64, is_hidden: bool) -> Result<ProgressBar> {
    let bar = if is_hidden { ProgressBar::hidden() } else { ProgressBar::new(seeds) };
    let style = "{elapsed_precise} {wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left";
    bar.set_style(ProgressStyle::with_template(style).context("the progress bar's template")?);

    // A seed may take seconds, so the bar refreshes on a timer.
    bar.enable_steady_tick(TICK);
    Ok(bar)
}

/// Makes the watchdog print the verdict of a sweep with these flags, which ends at the seed that exceeds a limit.
fn report_runaways(flags: String, is_json: bool) {
    watchdog::report_with(move |seed, what| {
        let replay = failed_seeds::replay(seed, &flags);
        let verdict = format!("seed {seed} failed, and the sweep cannot continue");
        let report = if is_json {
            let failed = json!({ "seed": seed, "property": RUNAWAY, "also": [], "what": what, "replay": replay });
            format!("{:#}", json!({ "seeds": 1, "failed": [failed], "verdict": verdict }))
        } else {
            format!("FAILED {RUNAWAY}: {what}\n  {replay}\nverdict: {verdict}")
        };
        let _ = text::print(&report);
    });
}
