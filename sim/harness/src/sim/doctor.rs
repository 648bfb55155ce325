//! The runs without faults that only examine a cluster: those of `doctor`, and a rehearsal on its own.

use sim_engine::{
    explore::sweep::Sweep,
    record::{cpu_time::CpuUsage, live_status::LiveStatus, tally::Topic},
    util::{
        status_line::StatusLine,
        text::{length, one_line},
    },
};

use super::{
    arguments::Invocation, costs, coverage::check_successes, gaps, progress::Progress,
    simulation::Simulation, summary::Summary,
};
use crate::{
    generate::steering::Steering,
    node::checks::micros,
    runner::{Runner, director::probe::MAX_WAKE},
    verdict::{
        failure::Failure,
        outcomes::{self, Attempts},
    },
};

/// The least length of a wake that `doctor` states, and the precision of that, in microseconds.
const MIN_STATED_WAKE_US: u64 = 100_000;

impl Simulation {
    /// Names the purpose of the next runs, if they are displayed.
    pub fn begin_stage(&self, stage: &str) {
        if let Some(status) = &self.checks.live_status {
            status.begin_stage(stage);
        }
    }

    /// Runs only the rehearsal of a command.
    pub(super) fn rehearse_alone(self, invocation: &Invocation) -> Result<(), Box<Failure>> {
        self.validate()?;
        let mut sim = self.dated_for(invocation)?;

        sim.checks.live_status = (!invocation.json).then(LiveStatus::default);
        let _status_line = sim.checks.live_status.clone().map(StatusLine::show);
        sim.guard(|sim, runner| sim.policy().check_start(runner))
    }

    /// Runs one seed twice without faults, and fails unless the system serves and repeats.
    pub(super) fn examine(&self, runner: &Runner) -> Result<Summary, Box<Failure>> {
        let mut calm = self.clone();
        calm.settings.is_fault_free = true;
        calm.aimed_runs = Some(0);
        calm.time_limit = None;
        calm.checks.keeps_samples = true;
        calm.checks.known_failures.clear();

        // The costs of a run leave out those of the rehearsal.
        *self.checks.cpu_time.usage() = CpuUsage::default();

        let sweep = Sweep { from: 0, seeds: 1, jobs: 1, stop_at_first: true, logs: None };
        self.begin_stage("without faults");
        let progress =
            self.checks.live_status.clone().map_or_else(Progress::hidden, Progress::within);
        let swept = calm.policy().sweep(runner, &sweep, None, &progress)?.swept;
        calm.check_seeds(runner, &swept, &[], &self.output.scratch()).map_err(|mut failure| {
            // The seed has other runs in a sweep.
            failure.seed = None;
            failure.replay = failure.replay.filter(|_| failure.scenario.is_some());
            failure
        })?;

        check_successes(&swept.tally)?;
        self.check_omissions()?;

        let reported = gaps::reported(&swept.tally, &self.checks.roles);
        Ok(Summary::new(0, swept, reported.into_iter().map(|gap| gap.text).collect()))
    }
}

/// Describes the result of [`Simulation::examine`].
pub(super) fn diagnosis(summary: &Summary, steering: &Steering, usage: &CpuUsage) -> String {
    let tally = &summary.swept.tally;
    let succeeded = tally.count(Topic::Operation, "request ok");
    let mut text = match tally.total(Topic::Operation) {
        0 => "starts:  all nodes, and there is no workload".into(),
        total => format!("serves:  {succeeded} of {total} requests succeed without faults"),
    };
    for Attempts { label, total, successes, commonest_error, sample } in outcomes::attempts(tally) {
        text += &format!("\n  {label}: {successes} of {total}");
        text.extend(sample.map(|sample| format!(", such as {sample}")));
        text.extend(
            commonest_error.map(|error| format!("\n    its commonest error: {}", one_line(error))),
        );
    }

    if let total @ 1.. = outcomes::assertions(tally).count() {
        text += &format!("\n  assertions in the code: {total}");
    }
    text += &format!("\nrepeats: two runs have the same {} events", summary.swept.events);

    if steering.recovery_ms > 0 {
        text += &format!("\nrecovers: within {} of a fault", length(steering.recovery_ms * 1_000));
    }
    let wakes = [("an action", steering.action_wake_us()), ("a fault", steering.outage_wake_us())];
    let wakes = wakes.into_iter().filter(|(_, length_us)| *length_us >= MIN_STATED_WAKE_US);
    let wakes = wakes.map(|(cause, length_us)| {
        let bound = if length_us >= micros(MAX_WAKE) { "at least " } else { "" };
        format!("{bound}{} after {cause}", length(length_us.next_multiple_of(MIN_STATED_WAKE_US)))
    });
    if let wakes @ [_, ..] = Vec::from_iter(wakes).as_slice() {
        text += &format!("\nsettles: {}", wakes.join(", and "));
    }
    text += &costs::text(usage);
    text += if summary.not_checked.is_empty() { "\nrefused: nothing" } else { "\nrefused:" };
    for gap in &summary.not_checked {
        text += &format!("\n  {gap}");
    }
    text
}
