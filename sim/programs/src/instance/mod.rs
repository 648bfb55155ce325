//! One start of a program on a node.

pub(crate) mod driver;
pub(crate) mod entrance;
mod exit;
mod final_gap;
mod hooks;
mod readiness;
mod restart_count;
mod running_tasks;
mod service_start;
mod service_test;
mod shell;
mod stalls;
mod start_command;
pub(crate) mod task;
pub(crate) mod test_commands;
mod tool_driver;
pub(crate) mod web_driver;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use harness::{
    NodeId, RequestId, Spec, Violation,
    guest::{CONFIGURATION, Exports, Guest, Machine, Phase, own_property},
    low_level::text::one_line,
};
use sim_image::host::executable::shim_advice;
use sim_linux::{
    launch::{
        assertions::{Catalog, cut_off},
        placeholders::View,
        program_log::ProgramLog,
        recipe::{Readiness, Recipe},
        setup::Disks,
        target::Supervisor,
    },
    supervision::{Exit, Mode, Step},
};

use self::{
    driver::Answer,
    entrance::{Entrance, Sender, Stop},
    hooks::Hooks,
    restart_count::RestartCount,
    running_tasks::RunningTasks,
    service_start::{ServiceStart, StackStart},
    shell::{Shell, check_line, record_line},
    start_command::StartCommand,
    task::TaskBody,
};
use crate::protocol::{Decoded, Redirection};

/// The number of the latest refusals that an error names.
const MAX_REFUSALS: usize = 4;
/// The time between the stop signal and a kill, by default.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// All that the nodes of a role share.
pub(crate) struct RoleProgram<S: Spec> {
    /// That of each node. The last also applies to all further ones.
    pub(crate) recipes: Vec<Arc<Recipe>>,
    pub(crate) entrance: Entrance<S>,
    pub(crate) tasks: BTreeMap<String, TaskBody>,
    pub(crate) disks: Disks,
    pub(crate) assertions: Catalog,
}

impl<S: Spec> RoleProgram<S> {
    fn recipe_of(&self, machine: &Machine<'_>) -> Arc<Recipe> {
        let nodes = machine.roles().into_iter().find(|(_, nodes)| nodes.contains(&machine.id()));
        let index = nodes.map_or(0, |(_, nodes)| machine.id() - nodes.start) as usize;
        self.recipes[index.min(self.recipes.len() - 1)].clone()
    }
}

/// The state that the instances of a run share.
#[derive(Default)]
struct RunState {
    /// Whether any has announced that the set-up is complete.
    is_set_up: Cell<bool>,
    /// The nodes whose programs have ended for good.
    finished: RefCell<BTreeSet<NodeId>>,
    /// For each container that has restarted by itself, the number of its latest exits that were early errors.
    early_errors: RefCell<BTreeMap<NodeId, u32>>,
    /// The counts that instances which have ended by themselves pass on to their successors.
    restart_counts: RefCell<BTreeMap<NodeId, RestartCount>>,
    stack_start: StackStart,
}

/// One start of a program on a node.
pub struct Instance<S: Spec> {
    role: Arc<RoleProgram<S>>,
    recipe: Arc<Recipe>,
    run: Rc<RunState>,
    name: String,
    /// The program, until it exits.
    supervisor: Option<Supervisor>,
    sender: Option<Sender<S>>,
    /// The outcomes for the harness. `None` rejects a request, which has had no effect.
    replies: VecDeque<(RequestId, Option<S::Response>)>,
    tasks: RunningTasks,
    start_command: StartCommand,
    /// Those of its service, until they have ended.
    hooks: Option<Hooks>,
    service_start: ServiceStart,
    restart_count: RestartCount,
    log: ProgramLog,
    /// Its refused calls, which may explain an error.
    refusals: Vec<String>,

    /// The exports of a replay, and the start of the paths of its core files, if it writes any.
    cores: Option<(Arc<Exports>, PathBuf)>,

    has_program: bool,
    /// Whether it has shown its own sign of readiness. It may still wait for the set-up of the cluster.
    has_started: bool,
    is_ready: bool,
    /// Whether it has restarted on an existing disk, and has yet to run for a while.
    is_recovering: bool,
    /// The phase of the run at its latest step.
    phase: Phase,
    /// The number of the node's graceful stops before this start. A further one is meant for this instance.
    stop_requests: u32,
    /// The uptime at which the node restarts, after a stop signal or an allowed exit.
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
            format!(
                "the program of {} {what}. {}{refusals}{}",
                self.name,
                self.tasks.describe(),
                self.log.ending()
            ),
        )
    }

    fn is_client(&self) -> bool {
        self.role.entrance.is_client()
    }

    /// Passes on what the program has done, and returns its deadline.
    fn report(
        &mut self,
        mut step: Step,
        machine: &mut Machine<'_>,
    ) -> Result<Option<Duration>, Violation> {
        if let Some(digest) = step.digest {
            machine.record(digest, std::mem::take(&mut step.calls));
        }
        for gap in std::mem::take(&mut step.gaps) {
            machine.not_checked(&gap);
            if gap.starts_with("was refused") {
                self.refusals.push(gap);
            }
        }

        if let Some(limit) = &step.reached_limit {
            machine.reach_limit(&format!("the program of {} {limit}", self.name));
        }

        machine.add_cost(step.cost);
        stalls::report(&step, machine);
        self.report_cores(std::mem::take(&mut step.cores));
        self.read_output(&step, machine)?;

        // Nothing that follows a crash point has happened.
        if machine.volume().has_struck() {
            return Ok(None);
        }

        for stack in &step.crash_stacks {
            machine.note(stack);
        }
        if matches!(step.exit, Some(Exit::Signal { .. })) {
            self.log.set_crash_report(&step.crash_report);
        }

        if let Some(failure) = step.failure.take() {
            return Err(self.violation(failure.property, failure.what));
        }
        self.watch_start(&step, machine)?;
        if let Some(exit) = step.exit {
            self.handle_exit(exit, machine)?;
        } else {
            self.confirm_recovery(machine);
        }
        Ok(step.deadline)
    }

    /// Reads the assertions and the log of a step. A step ends at a crash point, so they all precede one.
    fn read_output(&mut self, step: &Step, machine: &mut Machine<'_>) -> Result<(), Violation> {
        let recipe = &self.recipe;
        let has_ended = step.exit.is_some() || step.failure.is_some();
        machine.export_log(&step.log);
        for line in self.log.extend(&step.log, has_ended) {
            self.has_started |=
                matches!(&recipe.readiness, Some(Readiness::Logged(text)) if line.contains(text));
            // A site could trigger a second fault.
            if machine.volume().has_struck() {
                machine.log(&line)
            } else {
                record_line(&line, machine)
            }
            check_line(&line, recipe, &self.name)?;
        }
        if !step.log.is_empty() {
            check_line(&self.log.unfinished(), recipe, &self.name)?;
        }

        for line in &step.sdk_lines {
            let is_set_up = self.role.assertions.read(line, &self.name, machine)?;
            self.run.is_set_up.update(|earlier| earlier || is_set_up);
            self.has_started |= is_set_up && matches!(recipe.readiness, Some(Readiness::Announced));
        }

        // The handler of a graceful stop may exit in the middle of anything.
        if let Some(line) = step.cut_sdk_line.as_ref().filter(|_| self.restart_at.is_none()) {
            return Err(cut_off(line, &self.name));
        }
        self.set_final_gap(step, machine);
        Ok(())
    }

    /// Advances the requests, the tasks and the readiness. Returns the uptime at which one of them must run again.
    fn advance_parts(&mut self, machine: &mut Machine<'_>) -> Result<Option<Duration>, Violation> {
        let Some(mut supervisor) = self.supervisor.take() else { return Ok(None) };
        let role = self.role.clone();
        let recipe = self.recipe.clone();
        let node = self.name.clone();
        let stable_at = self.stable_at(machine);
        let shell = &mut Shell {
            node: &node,
            recipe: &recipe,
            machine,
            supervisor: &mut supervisor,
            stable_at,
            deadline: None,
        };

        let answers = match self.sender.as_mut().map(|sender| sender.exchange(shell)) {
            None => Vec::new(),
            Some(Ok(answers)) => answers,
            Some(Err(Stop::Violation(violation))) => return Err(violation),
            Some(Err(Stop::WrongReply(what))) => return Err(self.violation(CONFIGURATION, what)),
        };
        for (id, answer) in answers {
            self.answer(id, answer, shell)?;
        }
        self.tasks.advance(&role.tasks, shell)?;
        if !self.is_ready {
            self.check_readiness(shell)?;
        }

        let deadline = shell.deadline;
        self.supervisor = Some(supervisor);
        Ok(deadline)
    }

    /// Ends a request. One whose outcome is unknown is abandoned, and never rejected.
    fn answer(
        &mut self,
        id: RequestId,
        answer: Answer<S::Response>,
        shell: &mut Shell<'_, '_>,
    ) -> Result<(), Violation> {
        let machine = &mut *shell.machine;
        match answer {
            Answer::Reply(Decoded::Ok(response)) => self.replies.push_back((id, Some(response))),
            Answer::Unsent(reason)
            | Answer::Reply(
                Decoded::Failed(reason) | Decoded::Redirected(Redirection { reason, .. }),
            ) => {
                machine.record_error(id, &reason);
                self.replies.push_back((id, None));
            }
            Answer::Reply(Decoded::Unknown(reason)) => {
                machine.record_error(id, &reason);
                machine.abandon(id);
            }
            Answer::Reply(Decoded::Incomplete) => {
                machine.record_error(id, "the connection has closed without a reply");
                machine.abandon(id);
            }
            Answer::Reply(Decoded::Invalid(reason)) => {
                return Err(shell.mistake("the tool", &format!("has answered wrongly: {reason}")));
            }
            Answer::Reply(Decoded::Violation { property, message }) => {
                return Err(Violation::new(own_property(&property), one_line(&message))
                    .shown_by("", &[id as usize]));
            }
        }
        Ok(())
    }
}

impl<S: Spec> Guest for Instance<S> {
    type Spec = S;

    fn start(machine: &mut Machine<'_>) -> Result<Self, Violation> {
        let role: Arc<RoleProgram<S>> = machine.config();
        let recipe = role.recipe_of(machine);
        let run: Rc<RunState> = machine.run_memory();
        let view = View {
            node: machine.id(),
            hosts: &machine.names(),
            roles: &machine.roles(),
            names: &recipe.names,
        };
        let name = view.hosts[view.node as usize - 1].clone();
        let mistake =
            |error| Violation::new(CONFIGURATION, format!("the program of {name}: {error}"));

        let is_recovering = !machine.volume().is_new();
        if !is_recovering {
            for line in role.disks.install(&recipe, view, machine).map_err(mistake)? {
                role.assertions.read(line.as_bytes(), &name, machine)?;
            }
        }
        let mut launch =
            recipe.launch(view, machine.process_seed(), machine.is_upgraded()).map_err(mistake)?;
        let is_finished = run.finished.borrow().contains(&machine.id());
        launch.program.take_if(|_| is_finished);
        launch.presences = Some(machine.run_memory());
        launch.shared_volumes = machine.run_memory();
        launch.scheduler_seed = machine.scheduler_seed();
        launch.min_sleep = machine.min_sleep();
        launch.traces_lines = machine.traces_lines() && !role.entrance.is_client();
        launch.host_reads = machine.host_reads();
        launch.wait_loops = machine.wait_loops();
        launch.prefix_cache = machine.prefix_cache();
        launch.core_prefix = machine.exports().and_then(|it| it.core_prefix(machine.id(), &name));
        let recording_exports = machine.exports().filter(|exports| exports.records(machine.id()));
        launch.is_recorded = recording_exports.is_some();
        launch.cpu_account = machine.cpu_account();
        if let Some(account) = &launch.cpu_account {
            for shim in recipe.shims() {
                account.advise(shim_advice(shim));
            }
        }
        if role.entrance.is_client() {
            launch.mode = Mode::Client;
        }
        let supervisor =
            Supervisor::start(&launch, machine.volume().clone(), machine.network().clone())?;
        if let Some((exports, recording)) = recording_exports.zip(supervisor.recording()) {
            exports.add_recording(machine.id(), Box::new(recording));
        }

        let restart_count = run.restart_counts.borrow_mut().remove(&machine.id());
        Ok(Self {
            supervisor: Some(supervisor),
            sender: role.entrance.sender(&recipe, machine),
            replies: VecDeque::new(),
            tasks: RunningTasks::default(),
            start_command: StartCommand::default(),
            hooks: (!is_finished).then(|| Hooks::new(!is_recovering)),
            service_start: ServiceStart::default(),
            restart_count: restart_count.unwrap_or_default(),
            role,
            recipe,
            run,
            name,
            log: ProgramLog::default(),
            refusals: Vec::new(),
            cores: machine.exports().zip(launch.core_prefix),
            has_program: launch.program.is_some(),
            has_started: false,
            is_ready: false,
            is_recovering,
            phase: machine.phase(),
            stop_requests: machine.stop_requests(),
            restart_at: None,
        })
    }

    fn request(&mut self, id: RequestId, request: S::Request) {
        match &mut self.sender {
            None => {}
            Some(_) if self.supervisor.is_none() => self.replies.push_back((id, None)),
            Some(sender) => sender.request(id, request),
        }
    }

    fn run(&mut self, machine: &mut Machine<'_>) -> Result<Option<Duration>, Violation> {
        let uptime = machine.uptime();
        let mut deadline = None;
        if let Some(supervisor) = &mut self.supervisor {
            if std::mem::replace(&mut self.phase, machine.phase()) != self.phase {
                supervisor.begin_phase(machine);
            }
            supervisor.pause_lines(self.phase != Phase::Load);

            // A graceful stop sends its signal once. The restart kills a program that is still running by then.
            if machine.stop_requests() > self.stop_requests && self.restart_at.is_none() {
                supervisor.terminate();
                self.restart_count = RestartCount::default();
                let grace_period = self.recipe.grace_period.unwrap_or(GRACE_PERIOD);
                self.restart_at =
                    Some(if self.has_program { uptime + grace_period } else { uptime });
            }

            stalls::prepare(supervisor, machine)?;
            let step = supervisor.run(uptime, machine.now(), machine.traces_calls());
            deadline = self.report(step, machine)?;
        }

        if self.restart_at.is_some_and(|at| at <= uptime) {
            let count = self.restart_count.carried_over(uptime);
            self.run.restart_counts.borrow_mut().insert(machine.id(), count);
            harness::exit();
            return Ok(None);
        }

        // The node runs again at the earliest time at which any of its parts needs to.
        let deadlines = [deadline, self.advance_parts(machine)?, self.restart_at];
        Ok(deadlines.into_iter().flatten().min())
    }

    fn take_reply(&mut self) -> Option<(RequestId, Option<S::Response>)> {
        self.replies.pop_front()
    }

    fn is_ready(&self) -> bool {
        self.is_ready && self.sender.as_ref().is_none_or(Sender::is_ready)
    }

    fn kill(&mut self) {
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.flush_mappings();
        }
    }
}
