//! The replay of the saved regressions, which precedes a sweep.
//!
//! A regression whose plan no longer happens has not passed. That is usual after a fix, which moves the sites of a program. So the
//! search makes up for each missing fault: by retries of the same plan in which it does happen, or else by seeds
//! that have enough faults of its kind.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use sim_engine::{
    explore::sweep::SweepResult,
    input::{fault::FaultKind, fault_table::FaultName},
    record::tally::Topic,
    story::omissions::{self, Omitted},
    util::{interrupt, sort, text},
};

use super::{policy::interface::Regression, progress::Progress, simulation::Simulation};
use crate::{
    node::checks::CONFIGURATION,
    runner::cancellation,
    verdict::{
        failure::{self, Failure, invalid},
        omissions::has_unknown_requests,
        outcomes,
    },
};

/// The number of faults of its kind with which the seeds make up for one. The first few may all miss the work of the nodes.
const MIN_SIMILAR_FAULTS: u64 = 10;

/// The result of replaying the saved regressions.
#[derive(Default)]
pub(super) struct Regressions {
    pub(super) count: usize,
    /// The failures, if the sweep keeps going after them.
    pub(super) failures: Vec<Failure>,
    /// The lines that the passes add under `not checked`.
    pub(super) gaps: Vec<String>,
    /// The real time that their retries have taken.
    pub(super) retry_time: Duration,
    missing: Vec<MissingPart>,
}

/// A part of a regression that has happened neither in its replay nor in a retry.
struct MissingPart {
    path: PathBuf,
    description: String,
    /// The type of the faults that can make up for it. None can for a request that the test has lost.
    substitute: Option<FaultName>,
}

/// The replay of one regression that has not failed.
#[derive(Default)]
struct Replayed {
    gap: Option<String>,
    retry_time: Duration,
    missing: Vec<MissingPart>,
}

fn describe(part: &Omitted) -> String {
    part.line().replace(text::TIED, " ")
}

/// Returns the type under which a sweep counts faults like this one.
fn counted_type(kind: &FaultKind) -> FaultName {
    match kind {
        FaultKind::AtSite(fault) => fault.effect.into(),
        _ => kind.fault_name(),
    }
}

impl Regressions {
    /// Withholds the verdict unless the seeds of a sweep have made up for all that the regressions still lack.
    pub(super) fn check_made_up_for(&self, swept: &SweepResult) -> Result<(), Box<Failure>> {
        let mut lines = Vec::new();
        for parts in self.missing.chunk_by(|one, next| one.path == next.path) {
            let unmet = parts.iter().find_map(|part| {
                let Some(fault) = part.substitute else {
                    return Some((part, "Restore that request".to_owned()));
                };
                let similar = swept.tally.count(Topic::Fault, fault.name());
                let remedy = format!(
                    "Search longer, until the seeds have had {MIN_SIMILAR_FAULTS} such faults and not {similar}"
                );
                (similar < MIN_SIMILAR_FAULTS).then_some((part, remedy))
            });

            lines.extend(unmet.map(|(MissingPart { path, description, .. }, remedy)| {
                format!(
                    "\n  {}: {description}\n    {remedy}. If the failure is fixed and the file no longer applies, delete it.",
                    path.display()
                )
            }));
        }

        if lines.is_empty() {
            return Ok(());
        }
        Err(invalid(format!(
            "nothing has failed in {}, but there is no verdict, because a part of {} did not happen:{}",
            text::count(swept.seeds, "seed"),
            text::count(lines.len(), "saved failure"),
            lines.concat()
        )))
    }
}

impl Simulation {
    pub(super) fn replay_regressions(&self) -> Result<Regressions, Box<Failure>> {
        let directory = self.output.regressions();
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Regressions::default());
            }
            entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
        };
        let mut paths: Vec<PathBuf> = entries.map_err(|error| {
            Failure::new(CONFIGURATION, format!("{}: {error}", directory.display()))
        })?;
        paths.retain(|path| {
            path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("ron"))
        });
        sort::ascending(&mut paths);

        let mut regressions = Regressions::default();
        for (index, path) in paths.iter().enumerate() {
            // The retries leave half of the time to the seeds, and share the rest.
            let files_left = u32::try_from(paths.len() - index).unwrap_or(u32::MAX);
            let time_for_retries = self
                .time_limit
                .map(|limit| (limit / 2).saturating_sub(regressions.retry_time) / files_left);

            match self.replay_regression(path, time_for_retries) {
                // The sweep that follows ends at once, and reports the signal.
                _ if interrupt::received().is_some() => break,
                Ok(Replayed { gap, retry_time, missing }) => {
                    regressions.gaps.extend(gap);
                    regressions.retry_time += retry_time;
                    regressions.missing.extend(missing);
                }
                Err(failure) if self.keeps_going && failure.violation.property != CONFIGURATION => {
                    regressions.failures.push(*failure);
                }
                Err(failure) => return Err(failure),
            }
            regressions.count += 1;
        }
        Ok(regressions)
    }

    /// Replays a regression, and retries it unless that is known to be the saved run.
    fn replay_regression(
        &self,
        path: &Path,
        time_for_retries: Option<Duration>,
    ) -> Result<Replayed, Box<Failure>> {
        let plan = failure::read(path, &self.checks)?;
        let path = path.to_owned();

        self.guard(move |sim, runner| {
            let name = path.display();
            let progress = if sim.output.prints_progress {
                Progress::new(None, format!("replaying {name}"), true)
            } else {
                Progress::hidden()
            };

            let verdict = runner.cancellable(|| runner.run_repeatably(&plan))?;
            if interrupt::received().is_some() {
                return Err(cancellation().into());
            }
            sim.output.report(&plan, &verdict, &path)?;
            if outcomes::known_failures(&verdict.tally) > 0 {
                let gap = Some(format!("{name}, which ends in a known failure"));
                return Ok(Replayed { gap, ..Replayed::default() });
            }

            let omitted = omissions::omitted(&verdict);
            let mut replayed = Replayed::default();
            let mut struck = Vec::new();
            let began = Instant::now();
            let regression = Regression { path: &path, plan: &plan, verdict: &verdict, time_limit: time_for_retries };
            if let Some(result) = sim.policy().retry(runner, &regression, &progress)? {
                replayed.retry_time = began.elapsed();
                replayed.gap = Some(format!(
                    "the exact run that {name} was saved from: {}, and a replay names what has changed",
                    result.description
                ));
                struck = result.struck;
            }

            // A request that the test has lost comes first. Other work only follows from the faults, and the sweep must show
            // each operation and action anyway.
            let missing = |part: &Omitted, substitute| MissingPart {
                path: path.clone(),
                description: describe(part),
                substitute,
            };
            let lost = omitted.first().filter(|_| has_unknown_requests(&plan));
            replayed.missing.extend(lost.map(|part| missing(part, None)));
            for part in &omitted {
                let fault = part.fault.as_ref().filter(|kind| !struck.contains(kind));
                replayed.missing.extend(fault.map(|kind| missing(part, Some(counted_type(kind)))));
            }

            if let Some(first) = omitted.first() {
                replayed.gap = Some(format!(
                    "the exact plan of {name}: other runs make up for {} that did not happen, the first {}",
                    text::count(omitted.len(), "part"),
                    describe(first)
                ));
            }
            Ok(replayed)
        })
    }
}
