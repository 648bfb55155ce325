//! One start of a program on a node.

use std::{sync::Arc, time::Duration};

use harness::{
    RequestId, Spec, Violation,
    guest::{CONFIGURATION, Guest, Machine},
    low_level::text::one_line,
};

use crate::{
    driver::{Codec, Driver, Route},
    placeholders::View,
    program_log::{ProgramLog, shape_of},
    recipe::{Readiness, Recipe},
    supervision::{Exit, Mode, Step},
    target::Supervisor,
};

/// The property that an unexpected exit violates.
const EXIT: &str = "exit";
/// The number of the latest refusals that an error names.
const MAX_REFUSALS: usize = 4;
/// The time between SIGTERM and a kill.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The time after an allowed exit before the program restarts, as a service manager's.
const RESTART_DELAY: Duration = Duration::from_millis(250);

/// What the nodes of a role share.
pub(crate) struct Setup<S: Spec> {
    pub(crate) recipe: Recipe,
    pub(crate) requests: Option<(Arc<dyn Codec<S>>, Route)>,
}

/// One start of a program on a node.
pub struct Instance<S: Spec> {
    setup: Arc<Setup<S>>,
    name: String,
    /// The program, until it exits.
    supervisor: Option<Supervisor>,
    driver: Option<Driver<S>>,
    log: ProgramLog,
    /// What it has been refused, which may explain an error.
    refusals: Vec<String>,

    is_ready: bool,
    /// The number of the node's graceful stops before this start. A further one is meant for this instance.
    stop_requests: u32,
    /// The uptime at which the node restarts, after a SIGTERM or an allowed exit.
    restart_at: Option<Duration>,
}

impl<S: Spec> Instance<S> {
    fn violation(&self, property: &'static str, what: impl std::fmt::Display) -> Violation {
        let refusals: String = self
            .refusals
            .iter()
            .rev()
            .take(MAX_REFUSALS)
            .map(|it| format!("It {}. ", one_line(it)))
            .collect();
        Violation::new(
            property,
            format!("the program of {} {what}. {refusals}{}", self.name, self.log.ending()),
        )
    }

    fn is_client(&self) -> bool {
        matches!(self.setup.requests, Some((_, Route::Pipes)))
    }

    /// Passes on what the program has done, and returns its deadline.
    fn report(
        &mut self,
        step: Step,
        machine: &mut Machine<'_>,
    ) -> Result<Option<Duration>, Violation> {
        if let Some(digest) = step.digest {
            machine.record(digest, step.calls);
        }
        for gap in step.gaps {
            machine.not_checked(&gap);
            if gap.starts_with("was refused") {
                self.refusals.push(gap);
            }
        }

        // What follows a crash point has not happened.
        if machine.volume().has_struck() {
            return Ok(None);
        }

        // The shape of each line becomes part of the step's kind, so that faults can be aimed at a rare message.
        let has_ended = step.exit.is_some() || step.failure.is_some();
        for line in self.log.extend(&step.log, has_ended) {
            self.is_ready |= matches!(&self.setup.recipe.readiness, Some(Readiness::Logged(text)) if line.contains(text));
            machine.mark(shape_of(&line));
            machine.note(format_args!("| {line}"));
        }

        if let Some(failure) = step.failure {
            return Err(self.violation(failure.property, failure.what));
        }
        if let Some(exit) = step.exit {
            self.handle_exit(exit, machine)?;
        }
        Ok(step.deadline)
    }

    /// Fails the run for an exit that is neither requested nor allowed, or else schedules the restart.
    fn handle_exit(&mut self, exit: Exit, machine: &mut Machine<'_>) -> Result<(), Violation> {
        let is_requested = self.restart_at.is_some()
            && matches!(exit, Exit::Code(_) | Exit::Signal { name: "SIGTERM", .. });
        let is_unable_to_start = machine.is_rehearsal() && !self.is_ready;
        if self.is_client() || is_unable_to_start {
            return Err(self.violation(
                CONFIGURATION,
                format_args!("{exit}, but must run until the test ends"),
            ));
        }
        if !is_requested && !self.setup.recipe.allows_exit {
            return Err(
                self.violation(EXIT, format_args!("{exit}, which `allows_exit` would allow"))
            );
        }

        machine.note(exit);
        self.kill();
        self.supervisor = None;
        let delay = if is_requested { Duration::ZERO } else { RESTART_DELAY };
        self.restart_at = Some(machine.uptime() + delay);
        Ok(())
    }

    /// Updates the readiness, and returns the uptime by which a rehearsal needs it.
    fn check_readiness(&mut self, machine: &Machine<'_>) -> Result<Option<Duration>, Violation> {
        let recipe = &self.setup.recipe;
        let awaited = match &recipe.readiness {
            _ if self.is_ready => return Ok(None),
            Some(Readiness::Listening(port)) if !machine.network().is_listening(*port) => {
                let ports =
                    self.supervisor.as_ref().map(Supervisor::listening_ports).unwrap_or_default();
                format!("does not listen on port {port} (its ports are {ports:?})")
            }
            Some(Readiness::Logged(text)) => format!("has not logged {text:?}"),
            _ => {
                self.is_ready = true;
                return Ok(None);
            }
        };

        if machine.is_rehearsal() && machine.uptime() >= recipe.start_limit {
            let remedy = "correct its command, or give it longer with `ready.within` (`ready_within` in Rust)";
            return Err(self.violation(
                CONFIGURATION,
                format_args!(
                    "{awaited} after {:?} of simulated time; {remedy}",
                    recipe.start_limit
                ),
            ));
        }
        Ok(machine.is_rehearsal().then_some(recipe.start_limit))
    }

    fn exchange(&mut self, machine: &mut Machine<'_>) -> Result<bool, Violation> {
        let Some((driver, supervisor)) = self.driver.as_mut().zip(self.supervisor.as_mut()) else {
            return Ok(false);
        };
        driver.exchange(machine, supervisor).map_err(|what| self.violation(CONFIGURATION, what))
    }
}

impl<S: Spec> Guest for Instance<S> {
    type Spec = S;

    fn start(machine: &mut Machine<'_>) -> Result<Self, Violation> {
        let setup: Arc<Setup<S>> = machine.config();
        let view = View { node: machine.id(), hosts: &machine.names(), roles: &machine.roles() };
        let name = view.hosts[view.node as usize - 1].clone();
        let mistake =
            |error| Violation::new(CONFIGURATION, format!("the program of {name}: {error}"));

        if machine.volume().is_new() {
            setup.recipe.install(machine.volume(), view).map_err(mistake)?;
        }
        let mut launch = setup
            .recipe
            .launch(view, machine.process_seed(), machine.is_upgraded())
            .map_err(mistake)?;
        launch.scheduler_seed = machine.scheduler_seed();
        launch.host_reads = machine.host_reads();
        if matches!(setup.requests, Some((_, Route::Pipes))) {
            launch.mode = Mode::Client;
        }
        let supervisor =
            Supervisor::start(&launch, machine.volume().clone(), machine.network().clone())?;

        Ok(Self {
            supervisor: Some(supervisor),
            driver: setup.requests.clone().map(|(codec, route)| Driver::new(codec, route)),
            setup,
            name,
            log: ProgramLog::default(),
            refusals: Vec::new(),
            is_ready: false,
            stop_requests: machine.stop_requests(),
            restart_at: None,
        })
    }

    fn request(&mut self, id: RequestId, request: S::Request) {
        match &mut self.driver {
            Some(driver) if self.supervisor.is_some() => driver.request(id, request),
            Some(driver) => driver.replies.push_back((id, None)),
            None => {}
        }
    }

    fn run(&mut self, machine: &mut Machine<'_>) -> Result<Option<Duration>, Violation> {
        let uptime = machine.uptime();
        let mut deadline = None;
        if let Some(supervisor) = &mut self.supervisor {
            // A graceful stop sends SIGTERM once. The restart kills a program that is still running by then.
            if machine.stop_requests() > self.stop_requests && self.restart_at.is_none() {
                supervisor.terminate();
                self.restart_at = Some(uptime + GRACE_PERIOD);
            }

            let step = supervisor.run(uptime, machine.now(), machine.keeps_text());
            deadline = self.report(step, machine)?;
        }

        if self.restart_at.is_some_and(|at| at <= uptime) {
            harness::exit();
            return Ok(None);
        }

        // The node runs again at the earliest time at which any of its parts needs to.
        let must_run_again = self.exchange(machine)?;
        let deadlines = [
            deadline,
            must_run_again.then_some(uptime),
            self.restart_at,
            self.check_readiness(machine)?,
            self.driver.as_ref().and_then(Driver::deadline),
        ];
        Ok(deadlines.into_iter().flatten().min())
    }

    fn take_reply(&mut self) -> Option<(RequestId, Option<S::Response>)> {
        self.driver.as_mut()?.replies.pop_front()
    }

    fn is_ready(&self) -> bool {
        self.is_ready
    }

    fn kill(&mut self) {
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.flush_mappings();
        }
    }
}
