//! The start-up of a cluster: roles start in their order, and then a first test command runs.
//!
//! Requests wait for its end. A fault that is due before then is skipped, so a job that fails is a mistake in the test.

use sim_engine::{
    check::violation::Violation, explore::swarm::pick, record::tally::Topic, util::random::Random,
};

use super::{Director, NodeRun, START_UP_US};
use crate::{
    node::{
        checks::CONFIGURATION,
        role::Purpose,
        task::{TaskKind, TestStage},
    },
    verdict::{escapes::NOT_CHECKED, outcomes},
};

/// A start-up that has not ended.
pub(super) struct StartUp {
    /// The roles that wait for others.
    waiting: Vec<usize>,
    has_begun_first_command: bool,
}

impl Director<'_> {
    /// Holds back the roles that wait, the requests and the faults.
    pub(super) fn begin_start_up(&mut self, run: &mut NodeRun<'_>) {
        if !self.checks.has_start_up() && !self.plan.cluster.is_rehearsal {
            return run.world_mut().aim_at_files(&self.plan.extension.aimed);
        }

        let roles = self.layout.roles;
        let waiting =
            Vec::from_iter((0..roles.len()).filter(|role| !roles[*role].duties.after.is_empty()));
        for node in waiting.iter().flat_map(|role| self.layout.topology.initial(*role)) {
            run.world_mut().hold_back(node);
        }

        let control = run.control_mut();
        control.held_clients.get_or_insert_default();
        control.skips_faults = !self.checks.has_role_for(Purpose::Script);
        self.shared.link.is_starting.set(true);
        self.start_up = Some(StartUp { waiting, has_begun_first_command: false });
    }

    /// Starts all that has become due, and ends the start-up once nothing is left.
    pub(super) fn continue_start_up(&mut self, run: &mut NodeRun<'_>) {
        let Some(mut start_up) = self.start_up.take() else { return };

        // A role may be ready as soon as it has started, and release the next.
        while let Some(index) = start_up.waiting.iter().position(|role| self.may_start(run, *role))
        {
            for node in self.layout.topology.initial(start_up.waiting.remove(index)) {
                run.join(node, self.shared.clone());
            }
        }

        let is_ready = (0..self.layout.roles.len()).all(|role| self.is_ready(run, role));
        if is_ready && !std::mem::replace(&mut start_up.has_begun_first_command, true) {
            self.begin_first_command(run);
        }

        if is_ready && self.tasks.is_idle() {
            self.end_start_up(run);
        } else {
            self.start_up = Some(start_up);
        }
    }

    fn may_start(&self, run: &NodeRun<'_>, role: usize) -> bool {
        let roles = self.layout.roles;
        let is_awaited = |other: &usize| roles[role].duties.after.contains(&roles[*other].name);
        (0..roles.len()).filter(is_awaited).all(|other| self.is_ready(run, other))
    }

    fn is_ready(&self, run: &NodeRun<'_>, role: usize) -> bool {
        let is_ready = |node| Some(run.world().hosts.node(node)?.process()?.is_ready());
        self.layout.topology.initial(role).all(|node| is_ready(node) == Some(true))
    }

    fn begin_first_command(&mut self, run: &mut NodeRun<'_>) {
        let commands = self.assignments(|kind| kind == TaskKind::Test(TestStage::First));
        if !commands.is_empty() {
            let command = pick(&commands, &mut Random::new(self.plan.seed, "first command"));
            self.start_task(run, command, Vec::new(), Some(command.task.test_timeout));
        }
    }

    /// Fails a rehearsal that shows no assertion, if only those could give the test a verdict.
    fn require_assertions(&self, run: &mut NodeRun<'_>) {
        let mut roles = self.layout.roles.iter();
        if let Some(error) = roles.find_map(|role| role.duties.error_without_assertions.as_ref())
            && outcomes::assertions(&run.world().tally).next().is_none()
        {
            run.fail(Violation::new(CONFIGURATION, error.clone()));
        }
    }

    fn end_start_up(&mut self, run: &mut NodeRun<'_>) {
        self.shared.link.is_starting.set(false);
        run.control_mut().skips_faults = false;
        if self.checks.readiness.is_none() {
            run.release_load();
        }

        if self.plan.cluster.is_rehearsal {
            let world = run.world_mut();
            world.tally.add_many(Topic::Event, START_UP_US, world.at());
            run.heal_now();
            self.require_assertions(run);
        } else if run.healed_at().is_none() {
            run.world_mut().aim_at_files(&self.plan.extension.aimed);
        } else if self.checks.tasks().any(|task| task.kind == TaskKind::Test(TestStage::First)) {
            // The rehearsal has measured only one of the first commands.
            let gap = format!(
                "{NOT_CHECKED}the faults and drivers of some runs, whose `first_` command outlasted them (`warm_up`)"
            );
            run.world_mut().tally.add_checks(gap, 1);
        }
    }
}
