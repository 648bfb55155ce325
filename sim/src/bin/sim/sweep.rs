//! Sweeps: an entire one, one shard of one, and the merge of its shards.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Mutex,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use harness::{
    shard::{self, Shard},
    sweep::{self, Sweep, Swept},
    text,
};
use indicatif::{ProgressBar, ProgressStyle};
use sim::properties::catalog;

use crate::{
    args::{Settings, jobs_or_cores},
    report::{Format, Report, Scope},
};

/// The refresh interval of the progress bar.
const TICK: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct SweepArgs {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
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
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    format: Format,
}

impl SweepArgs {
    /// Returns the entire sweep, of which a shard runs a part. With `--fresh`, each day has its own million seeds.
    fn whole(&self) -> Result<Sweep> {
        let from = match (self.fresh, SystemTime::now().duration_since(UNIX_EPOCH)) {
            (true, Ok(now)) => now.as_secs() / 86_400 * 1_000_000,
            _ => self.from,
        };
        ensure!(
            !self.fresh || self.shard.is_none(),
            "shards that start on different days would disagree on --fresh; give every shard --from {from} instead"
        );
        ensure!(
            from.checked_add(self.seeds - 1).is_some(),
            "seeds end at 18446744073709551615; lower --from or --seeds"
        );
        Ok(Sweep {
            from,
            seeds: self.seeds,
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

/// Runs a sweep or one of its shards, and returns whether it passed.
pub fn run(args: &SweepArgs) -> Result<bool> {
    let (whole, settings) = (args.whole()?, &args.settings);
    #[cfg(not(madsim))]
    ensure!(settings.world() == sim::runner::World::Node, sim::servers::NEEDS_MADSIM);
    let (swept, scope) = match args.shard.zip(args.out.as_deref()) {
        None => (run_seeds(args, &whole)?, Scope::Whole),
        Some((shard, out)) => {
            shard::prepare(out)?;
            let identity = settings.identity();
            let swept = run_seeds(args, &shard.of(&whole))?;
            shard::write(out, shard, &whole, &identity, &swept)?;
            (swept, Scope::Shard(shard))
        }
    };
    Report { settings, whole: &whole, swept: &swept, scope }.print(&args.format)
}

/// Merges the shards of a sweep, and returns whether it passed.
pub fn merge(args: &MergeArgs) -> Result<bool> {
    let merged = shard::merge(&args.files)?;
    // This executable supplies the coverage assertions, and shrinks the first failure.
    let (theirs, ours) = (&merged.identity.build, shard::build_id());
    ensure!(
        *theirs == ours,
        "{} comes from build {theirs}, but this is build {ours}; merge with the executable that ran the shards",
        args.files[0].display()
    );
    let settings = Settings::of(&merged.identity)?;
    let whole = Sweep { jobs: jobs_or_cores(None), ..merged.sweep };
    Report { settings: &settings, whole: &whole, swept: &merged.swept, scope: Scope::Whole }
        .print(&args.format)
}

fn run_seeds(args: &SweepArgs, config: &Sweep) -> Result<Swept> {
    // There may be more shards than seeds.
    let Some(last_offset) = config.seeds.checked_sub(1) else { return Ok(Swept::default()) };
    let bar = if args.format.json { ProgressBar::hidden() } else { ProgressBar::new(config.seeds) };
    if !args.format.json {
        let Sweep { from, jobs, .. } = config;
        text::tell(&format!("simulating seeds {from} to {}, {jobs} at a time", from + last_offset));
    }
    let style = "{elapsed_precise} {wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left";
    bar.set_style(ProgressStyle::with_template(style).context("the progress bar's template")?);
    // A seed may take seconds, so the bar refreshes on a timer.
    bar.enable_steady_tick(TICK);
    // A sweep reruns seeds to check their determinism.
    let reported = Mutex::new(BTreeSet::new());
    let run_seed = |seed, keep_text| {
        let verdict = args.settings.world().run(&args.settings.scenario(seed), keep_text);
        if let Some(violation) = &verdict.violation
            && reported.lock().expect("lock is not poisoned").insert(seed)
        {
            // Report immediately, in case the user interrupts the sweep.
            bar.suspend(|| {
                text::tell(&format!("seed {seed} FAILED {}", catalog::label(violation.property)))
            });
        }
        verdict
    };
    let swept = sweep::sweep(config, run_seed, |done| bar.set_position(done));
    bar.finish_and_clear();
    swept.with_context(|| {
        let dir = config.logs.as_deref().unwrap_or(Path::new("."));
        format!("failed to write the logs to {}", dir.display())
    })
}
