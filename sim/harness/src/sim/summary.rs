//! The verdict on a sweep whose runs all passed: whether it showed anything, and what it left unchecked.

use std::{fmt, sync::Arc};

use sim_engine::{
    explore::sweep::SweepResult,
    record::tally::{Tally, Topic},
    util::{
        sort,
        text::{self, count},
    },
};

use super::{
    fault_grid,
    gaps::{Gap, GapKind},
    policy::interface::Screen,
    regressions::Regressions,
    simulation::Simulation,
};
use crate::{
    node::fault_points::FAULT_POINT,
    runner::director::{ADMIN_STEP, READY},
    verdict::{
        escapes,
        failure::{Failure, invalid},
        observer::{FLAG, SOMETIMES},
        outcomes, stats,
    },
};

/// The event that counts aimed runs.
pub const AIMED_RUN: &str = "aimed run";
/// The event that counts the runs in a cluster that has aged.
pub const AGED_RUN: &str = "aged run";
/// The event that counts the runs with a single fault that are the first of their seeds.
pub const SINGLE_FAULT_RUN: &str = "first run with a single fault";
/// The event that counts the other runs with a single fault.
pub const FURTHER_SINGLE_FAULT_RUN: &str = "further run with a single fault";
/// The number of runs that must try a case before its absence is a failure, and not chance.
const MIN_RUNS: u64 = 20;

/// The result of a sweep that passed: how much it ran, and what it left unchecked.
///
/// [`Sim::run`](crate::Sim::run) returns it, and [`Sim::check`](crate::Sim::check) prints it. Read
/// [`not_checked`](Self::not_checked) before you trust a pass. Most of its lines name the option that closes the gap.
///
/// # Example
///
/// ```
/// # use harness::{Input, Io, NoMessage, Node, Sim, specs::{Counter, CounterRequest}};
/// # struct Server(u64);
/// # impl Node for Server {
/// #     type Message = NoMessage;
/// #     type Record = ();
/// #     type Spec = Counter;
/// #     fn start(_: &mut Io<Self>, recovered: Vec<()>) -> Self { Self(recovered.len() as u64) }
/// #     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
/// #         let Input::Request(id, request) = input else { return };
/// #         if request == CounterRequest::Increment { self.0 += 1; io.append(()); }
/// #         io.reply_after_sync(id, self.0);
/// #     }
/// # }
/// let summary = Sim::<Server>::new().seeds(20).liveness(None).run().unwrap();
///
/// assert_eq!(summary.swept.seeds, 20);
/// assert!(summary.not_checked.iter().any(|gap| gap.starts_with("liveness")));
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The number of regression scenarios replayed.
    pub regressions: usize,
    /// The counters of the seeds, their aimed runs included.
    pub swept: SweepResult,
    /// The limits of the pass, in words for people.
    pub not_checked: Vec<String>,
    /// The same with their kinds, and the means for the command line to choose among them.
    gaps: Vec<Gap>,
    screen: Option<Arc<dyn Screen>>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, None)
    }
}

impl Summary {
    pub(super) fn new(regressions: usize, swept: SweepResult, not_checked: Vec<String>) -> Self {
        Self { regressions, swept, not_checked, gaps: Vec::new(), screen: None }
    }

    /// Lists work that has not ended, before all other gaps.
    pub(super) fn prepend_gap(&mut self, text: String) {
        self.gaps.insert(0, GapKind::Unfinished.gap(&text));
        self.not_checked.insert(0, text);
    }

    /// Returns the text that the command line prints by default.
    pub(super) fn abridged(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, self.screen.as_deref()).expect("a string takes any text");
        text
    }

    fn write(&self, f: &mut dyn fmt::Write, screen: Option<&dyn Screen>) -> fmt::Result {
        let SweepResult { seeds, tally, simulated_us, wall, .. } = &self.swept;
        if *seeds == 0 {
            return write!(f, "the scenario passed");
        }

        write!(f, "{} passed in {:.1} s", count(*seeds, "seed"), wall.as_secs_f64())?;
        if self.regressions > 0 {
            write!(f, ", and {}", count(self.regressions, "regression"))?;
        }

        let requests = tally.total(Topic::Operation);
        let answered = tally.count(Topic::Operation, "request ok");
        let seconds = simulated_us / 1_000_000;
        let faults = tally.faults();
        write!(
            f,
            "\n{seconds} s simulated, {faults} faults, {requests} requests, of which {answered} succeeded"
        )?;
        match (single_fault_runs(tally), tally.count(Topic::Event, AIMED_RUN)) {
            (0, 0) => {}
            (0, aimed) => write!(f, "\n  aimed runs: {aimed}")?,
            (single, aimed) => {
                write!(f, "\n  runs with a single fault: {single}, aimed runs: {aimed}")?;
            }
        }
        if let aged @ 1.. = tally.count(Topic::Event, AGED_RUN) {
            write!(f, ", aged runs: {aged}")?;
        }

        for (name, checks) in tally.checks() {
            if let Some(event) = name.strip_prefix(SOMETIMES) {
                write!(f, "\n  {name}: true {} times", tally.count(Topic::Event, event))?;
            } else if name.starts_with(FAULT_POINT) {
                write!(
                    f,
                    "\n  {name}: fired in {} of {checks} calls",
                    tally.count(Topic::Event, name)
                )?;
            } else if name.starts_with(ADMIN_STEP) {
                write!(f, "\n  {name}: {checks} times")?;
            } else if is_property(name) {
                write!(f, "\n  {name}: {checks} checks")?;
            }
        }

        if let Some(screen) = screen {
            for line in outcomes::summary_lines(tally, screen.attempt_lines(tally)) {
                write!(f, "\n{}", wrapped_entry(&line))?;
            }
        } else {
            let attempt_lines = outcomes::attempts(tally).map(|attempts| attempts.line());
            for line in outcomes::summary_lines(tally, attempt_lines.collect()) {
                write!(f, "\n  {line}")?;
            }
        }
        for line in fault_grid::lines(tally) {
            write!(f, "\n{line}")?;
        }

        if !self.not_checked.is_empty() {
            write!(f, "\nnot checked:")?;
        }
        let gap_lines = match screen {
            Some(screen) => screen.gap_lines(&self.gaps, text::width()),
            None => self.not_checked.iter().map(|gap| wrapped_entry(gap)).collect(),
        };
        for line in gap_lines {
            write!(f, "\n{line}")?;
        }
        Ok(())
    }
}

fn wrapped_entry(entry: &str) -> String {
    text::wrapped(&format!("  {entry}"), text::width(), 4).trim_end().into()
}

/// Returns the number of runs that have had a single fault.
pub fn single_fault_runs(tally: &Tally) -> u64 {
    tally.count(Topic::Event, SINGLE_FAULT_RUN)
        + tally.count(Topic::Event, FURTHER_SINGLE_FAULT_RUN)
}

/// Returns whether a check of a tally counts the evaluations of a property.
pub(super) fn is_property(name: &str) -> bool {
    ![SOMETIMES, FAULT_POINT, ADMIN_STEP, FLAG].iter().any(|prefix| name.starts_with(prefix))
        && !stats::is_statistic(name)
        && !escapes::is_counter(name)
        && !outcomes::is_counter(name)
}

impl Simulation {
    /// Fails unless a sweep without a failure has tested all that the user has asked for.
    pub(super) fn check_completeness(
        &self,
        swept: &SweepResult,
        regressions: &Regressions,
    ) -> Result<(), Box<Failure>> {
        self.check_coverage(swept)?;
        self.check_omissions()?;
        self.check_optional_parts(swept)?;
        regressions.check_made_up_for(swept)
    }

    /// Fails if a name in the options is unknown, if the system did nothing, or if a "sometimes" assertion was never true.
    fn check_coverage(&self, swept: &SweepResult) -> Result<(), Box<Failure>> {
        let tally = &swept.tally;
        let is_read =
            |flag: &str| tally.checks().any(|(name, _)| name.strip_prefix(FLAG) == Some(flag));
        self.checks.check_flags(is_read).map_err(invalid)?;

        if let Some((name, _)) = &self.checks.readiness
            && tally.count(Topic::Event, READY) == 0
        {
            let message = format!(
                "{name:?} never held before the faults healed, so no request was made under them; raise `warm_up` or `duration`"
            );
            return Err(Failure::new("vacuity", message));
        }

        let further_runs = tally.count(Topic::Event, AIMED_RUN)
            + tally.count(Topic::Event, AGED_RUN)
            + tally.count(Topic::Event, FURTHER_SINGLE_FAULT_RUN);
        if outcomes::known_failures(tally) >= swept.seeds.max(1) + further_runs {
            return Err(invalid(
                "there is no verdict, because a known failure has ended every run",
            ));
        }
        if let Some(doubt) = escapes::final_doubt(tally) {
            return Err(invalid(format!("there is no verdict, because of {doubt}")));
        }
        self.policy().check_coverage(swept)?;

        let cases = stats::cases(tally);
        let kinds: Vec<&str> =
            cases.keys().filter_map(|case| case.strip_suffix(&stats::success("", false))).collect();
        let is_own = |kind: &str| self.checks.spec().own_operations.iter().any(|name| name == kind);
        if let Some(kind) =
            self.checks.rejected.iter().find(|kind| !kinds.contains(kind) && !is_own(kind))
        {
            return Err(invalid(format!(
                "expects_rejection names {kind:?}, but the kinds of request are {kinds:?}"
            )));
        }

        // A test that checks nothing about requests may have a placeholder for a specification.
        let checks_requests = self.checks.is_audited()
            || tally.count(Topic::Operation, "request ok") > 0
            || (self.checks.checks_history() && self.checks.always.is_empty());
        let missing = self
            .unseen(tally)
            .find(|(case, runs)| *runs >= MIN_RUNS && !case.ends_with(stats::WITHOUT_EFFECT));
        if checks_requests && let Some((case, runs)) = missing {
            let advice = if case == stats::OBSERVED_WRITE {
                "Every read returned the initial state, although the specification would not"
            } else {
                "Final requests do not count. If the system is slow to start, raise `duration`; if it is intended, name the \
                 request in `expects_rejection`"
            };
            let message = format!("never true in {runs} runs: {case}. {advice}");
            return Err(Failure::new("vacuity", message));
        }

        let evaluated = tally.checks().filter_map(|(name, _)| name.strip_prefix(SOMETIMES));
        let mut never: Vec<&str> = evaluated.chain(self.reached.iter().copied()).collect();
        never.retain(|name| tally.count(Topic::Event, name) == 0);
        sort::ascending(&mut never);
        never.dedup();
        if never.is_empty() {
            return Ok(());
        }
        Err(Failure::new("coverage", format!("never true in {} seeds: {never:?}", swept.seeds)))
    }

    pub(super) fn summary(&self, regressions: &Regressions, swept: SweepResult) -> Summary {
        let mut gaps = self.gaps(&swept.tally);
        gaps.extend(self.policy().gaps(&swept.tally));
        gaps.extend(GapKind::Coverage.gaps(&regressions.gaps));

        let not_checked = gaps.iter().map(|gap| gap.text.clone()).collect();
        let screen = self.policy().screen();
        Summary { regressions: regressions.count, swept, not_checked, gaps, screen }
    }
}
