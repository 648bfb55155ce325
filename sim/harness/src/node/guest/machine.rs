//! A guest's access to its machine during a step.

use std::{
    any::Any, fmt::Display, io::IsTerminal as _, ops::Range, rc::Rc, sync::Arc, time::Duration,
};

use sim_engine::{
    disk::volume::Volume,
    events::{annotation::Annotation, log::is_detailed},
    input::{
        date,
        plan::{CodeSite, ThreadSites},
    },
    platform::{
        exports::Exports,
        prefix_cache::{CacheScope, PrefixCache},
        topology::NodeId,
    },
    record::{
        cpu_time::{CpuAccount, Phase},
        history::Outcome,
        host_reads::HostReads,
        wait_loops::WaitLoops,
    },
    util::{
        random::derive_seed,
        text::{one_line, print_stderr},
        words::{constant_words, has_digit},
    },
};
use xxhash_rust::xxh3::xxh3_64;

use super::network::Network;
use crate::node::{
    checks::micros,
    context::{Context, GuestEffects, RequestId},
    link::{Command, FinalGap, ProcessLink},
    task::{Instruction, TaskId},
};

/// The maximum number of lines that one step adds to a story.
const MAX_LINES: usize = 20_000;

/// A guest's access to its machine during a step.
pub struct Machine<'a> {
    pub(super) context: &'a mut Context,
    pub(super) network: &'a Network,
}

impl Machine<'_> {
    fn effects(&mut self) -> &mut GuestEffects {
        self.context.effects.guest.get_or_insert_default()
    }

    /// Returns the node's number.
    pub fn id(&self) -> NodeId {
        self.context.id
    }

    /// Returns the names of all hosts, from node 1 on.
    pub fn names(&self) -> Vec<String> {
        self.context.site.topology.names()
    }

    /// Returns each role's name and hosts.
    pub fn roles(&self) -> Vec<(String, Range<NodeId>)> {
        let topology = &self.context.site.topology;
        let describe = |(index, role): (usize, &sim_engine::platform::topology::RoleSize)| {
            (role.name.clone(), topology.hosts(index))
        };
        topology.0.iter().enumerate().map(describe).collect()
    }

    /// Returns the role's configuration of the type `T`.
    pub fn config<T: Any + Send + Sync>(&self) -> Arc<T> {
        self.context.site.config()
    }

    /// Returns the run's one value of a type, which all nodes share and no fault reaches. Outside a run it is a new one.
    pub fn run_memory<T: Any + Default>(&self) -> Rc<T> {
        let Some(link) = ProcessLink::current() else { return Rc::default() };
        let values = &mut *link.run.guest_memory.borrow_mut();
        if let Some(value) = values.iter().find_map(|value| value.clone().downcast().ok()) {
            return value;
        }

        let value = Rc::new(T::default());
        values.push(value.clone());
        value
    }

    /// Returns a seed that differs for each process of a run. It changes at the end of a boot that other runs share.
    pub fn process_seed(&self) -> u64 {
        let own = self.context.seed_after_boot.filter(|_| self.phase() != Phase::Boot);
        own.unwrap_or(self.context.process_seed)
    }

    /// Returns the part of the run that this step is in.
    pub fn phase(&self) -> Phase {
        ProcessLink::current().map_or(Phase::Boot, |link| link.run.phase.get())
    }

    /// Returns where to report the CPU time that it uses in this phase, if anywhere.
    pub fn cpu_account(&self) -> Option<CpuAccount> {
        Some(self.context.cpu_time.as_ref()?.account(self.context.site.role_name(), self.phase()))
    }

    /// Returns the seed for the order of its threads. A replay can vary it, and keep all other random numbers.
    pub fn scheduler_seed(&self) -> u64 {
        match self.context.thread_order {
            0 => self.process_seed(),
            order => derive_seed([self.process_seed(), self.id().into(), order]),
        }
    }

    /// Returns the cache that it may use in this phase, if any.
    pub fn prefix_cache(&self) -> Option<PrefixCache> {
        let access = self.context.prefix_cache.as_ref()?;
        (access.scope == CacheScope::EntireRun || self.phase() == Phase::Boot)
            .then(|| access.cache.clone())
    }

    /// Returns the least length of a sleep.
    pub fn min_sleep(&self) -> Duration {
        self.context.min_sleep
    }

    /// Returns where to record the files of the host that it reads, if this run needs them.
    pub fn host_reads(&self) -> Option<HostReads> {
        self.context.host_reads.clone()
    }

    /// Returns the loops that the run knows. It starts again if a guest adds one.
    pub fn wait_loops(&self) -> WaitLoops {
        self.context.wait_loops.clone().unwrap_or_default()
    }

    /// Returns the monotonic clock, as the time since the process started.
    pub fn uptime(&self) -> Duration {
        self.context.uptime
    }

    /// Returns the wall clock, as the time since the Unix epoch.
    pub fn now(&self) -> Duration {
        self.context.now
    }

    /// Returns the wall clock at the start of a machine that [precedes](super::LoneMachine::preceding) this run by at least `lead`.
    pub fn preceding_time(&self, lead: Duration) -> Duration {
        let Context { date, time_of_day_us, .. } = *self.context;
        Duration::from_micros(date::preceding_us(date, time_of_day_us, micros(lead)))
    }

    /// Returns the node's files.
    pub fn volume(&self) -> &Volume {
        self.context.volume.as_ref().expect("no model runs a guest")
    }

    /// Returns the node's sockets.
    pub fn network(&self) -> &Network {
        self.network
    }

    /// Returns whether this is the run without faults that precedes a sweep, which lasts until all nodes are ready.
    pub fn is_rehearsal(&self) -> bool {
        self.context.is_rehearsal
    }

    /// Returns the number of graceful stops that this node has been asked for in the run.
    pub fn stop_requests(&self) -> u32 {
        self.context.conditions.stop_requests
    }

    /// Returns whether its threads must stall at times.
    pub fn stalls_threads(&self) -> bool {
        self.context.conditions.thread_stalls > 0
    }

    /// Returns whether its programs in Python and Java must report their source lines, from their start.
    pub fn traces_lines(&self) -> bool {
        self.context.traces_lines
    }

    /// Returns the lines of the stalls that the plan lists for it at present.
    pub fn listed_stalls(&self) -> &[String] {
        &self.context.listed_stalls
    }

    /// Reports the line of a stall that it has drawn, so that shrinking can list it.
    pub fn record_drawn_stall(&mut self, line: impl Display) {
        let uptime_us = micros(self.uptime());
        self.annotate(|node| Annotation::DrawnStall { node, line: line.to_string(), uptime_us });
    }

    /// Reports that a thread has stalled as one of the [listed lines](Self::listed_stalls) describes.
    pub fn record_listed_stall(&mut self, line: &str) {
        self.annotate(|node| Annotation::ListedStall { node, line: line.into() });
    }

    /// Returns whether the node must start its newer program.
    pub fn is_upgraded(&self) -> bool {
        self.context.conditions.is_upgraded
    }

    /// Returns whether the run keeps its text, so that descriptions are worth formatting.
    pub(crate) fn keeps_text(&self) -> bool {
        self.context.keeps_notes
    }

    /// Returns whether that text also lists each system call, which is costly.
    pub fn traces_calls(&self) -> bool {
        self.keeps_text() && is_detailed()
    }

    /// Adds a line to the story.
    pub fn note(&mut self, text: impl Display) {
        self.annotate(|node| Annotation::Note { node, text: text.to_string() });
    }

    /// Adds a line of its log to the story.
    pub fn log(&mut self, line: &str) {
        self.show_line(line);
        self.annotate(|node| Annotation::Log { node, text: line.into() });
    }

    fn name(&self) -> String {
        self.names().swap_remove(self.id() as usize - 1)
    }

    fn show_line(&self, line: &str) {
        if let Some(status) = &self.context.live_status {
            status.log(&self.name(), line);
        }
    }

    /// Lets a user who is waiting know that the set-up of its disk begins.
    pub fn announce_set_up(&self) {
        if self.context.live_status.is_none() && std::io::stderr().is_terminal() {
            print_stderr(&format!("setting up {}", self.name()));
        }
    }

    /// Displays the progress of that set-up: its step, its simulated time, and any new line of its log.
    pub fn show_set_up(&self, step: usize, elapsed: Duration, line: Option<&str>) {
        if let Some(status) = &self.context.live_status {
            status.advance(&format!("set-up step {step} of {}", self.name()), micros(elapsed));
        }
        if let Some(line) = line {
            self.show_line(line);
        }
    }

    /// Adds the stall of a thread to the story.
    pub fn note_stall(&mut self, text: &str) {
        self.annotate(|node| Annotation::Stall { node, text: one_line(text) });
    }

    fn annotate(&mut self, annotation: impl FnOnce(NodeId) -> Annotation) {
        if !self.context.keeps_notes {
            return;
        }

        // A guest's output has a limit of its own, so a flood only loses its earlier lines.
        let node = self.id();
        let annotations = &mut self.effects().annotations;
        if annotations.len() == MAX_LINES {
            let text = "[earlier lines of this instant are omitted; replay --logs has all]".into();
            annotations.splice(..MAX_LINES / 2, [Annotation::Log { node, text }]);
        }
        annotations.push(annotation(node));
    }

    /// Returns the exports of this run, if it has any.
    pub fn exports(&self) -> Option<Arc<Exports>> {
        self.context.exports.clone()
    }

    /// Adds output to the node's exported log, if the run has one.
    pub fn export_log(&self, bytes: &[u8]) {
        if let Some(exports) = &self.context.exports {
            exports.collected().logs.entry(self.id()).or_default().extend(bytes);
        }
    }

    /// Records why its program cannot restart, or with `None` that it has.
    pub fn set_failed_restart(&mut self, cause: Option<String>) {
        let Some(link) = ProcessLink::current() else { return };
        let mut failed = link.run.failed_restarts.borrow_mut();
        match cause {
            Some(cause) => failed.insert(self.id(), cause),
            None => failed.remove(&self.id()),
        };
    }

    /// Records that a limit of the simulation has made a call fail. If the run fails, it has no verdict.
    pub fn reach_limit(&mut self, what: &str) {
        if let Some(link) = ProcessLink::current() {
            link.run.reached_limit.borrow_mut().get_or_insert_with(|| one_line(what));
        }
    }

    /// Adds the guest's own actions to the determinism check, by their hash. `lines` describe them in the event log.
    pub fn record(&mut self, digest: u64, lines: Vec<String>) {
        let effects = self.effects();
        effects.digest = Some(digest);
        effects.lines.extend(lines);
    }

    /// Reports a line that this step has logged, so that faults can wait for the statement that writes such lines.
    pub fn mark_line(&mut self, line: &str) {
        let shape: String = if self.context.has_literal_sites {
            let words = line.split(|letter: char| !letter.is_ascii_alphanumeric());
            words.filter(|word| !has_digit(word)).collect()
        } else {
            constant_words(line).collect()
        };
        self.mark(xxh3_64(shape.as_bytes()));
    }

    /// Reports the hash of something that this step has done, so that faults can wait for it as for a line.
    pub fn mark(&mut self, feature: u64) {
        self.effects().marks.push(CodeSite::Log(feature as u32));
    }

    /// Returns whether the run wants the sites of system calls.
    pub fn watches_calls(&self) -> bool {
        self.context.thread_sites.watched_until_us.is_some()
    }

    /// Returns the sites of calls at which a thread must stall once, each with the length of that.
    pub fn awaited_calls(&self) -> Vec<(u32, Duration)> {
        self.awaited(|site| if let CodeSite::Call(call) = site { Some(call) } else { None })
    }

    /// Like [`awaited_calls`](Self::awaited_calls), with the seeds that each choose an instruction.
    pub fn awaited_instructions(&self) -> Vec<(u32, Duration)> {
        self.awaited(|site| if let CodeSite::Instruction(seed) = site { Some(seed) } else { None })
    }

    fn awaited(&self, number_of: fn(CodeSite) -> Option<u32>) -> Vec<(u32, Duration)> {
        let ThreadSites { watched_until_us, awaited } = &self.context.thread_sites;
        let left_us = watched_until_us.unwrap_or(0).saturating_sub(self.volume().time());
        let stall = |&(site, length_us): &(CodeSite, u64)| {
            Some((number_of(site)?, Duration::from_micros(length_us.min(left_us))))
        };
        awaited.iter().filter_map(stall).collect()
    }

    /// Reports the site of a call that this step has passed.
    pub fn pass_call(&mut self, site: u32) {
        self.effects().marks.push(CodeSite::Call(site));
    }

    /// Reports that a thread has stalled at the instruction of this seed.
    pub fn pass_instruction(&mut self, seed: u32) {
        self.effects().marks.push(CodeSite::Instruction(seed));
    }

    /// Adds to the deterministic cost of the run, which is in system calls.
    pub fn add_cost(&self, calls: u64) {
        if let Some(link) = ProcessLink::current() {
            link.run.cost.set(link.run.cost.get() + calls);
        }
    }

    /// Lists something that the simulation has refused or does not control under `not checked`.
    pub fn not_checked(&mut self, what: &str) {
        let gap = self.gap(what);
        self.effects().gaps.push(gap);
    }

    /// Like [`not_checked`](Self::not_checked), but only if the run ends before the node's next call of this.
    pub fn set_final_gap(&mut self, gap: Option<FinalGap>) {
        let Some(link) = ProcessLink::current() else { return };
        let mut gaps = link.run.final_gaps.borrow_mut();
        match gap {
            Some(gap) => gaps.insert(self.id(), FinalGap { text: self.gap(&gap.text), ..gap }),
            None => gaps.remove(&self.id()),
        };
    }

    fn gap(&self, what: &str) -> String {
        format!("{}: {}", self.context.site.role_name(), one_line(what))
    }

    /// Declares an assertion in the guest's code that a sweep must reach, and records whether this step has.
    pub fn cover(&mut self, assertion: String, is_reached: bool) {
        self.effects().assertions.push((assertion, is_reached));
    }

    /// Returns whether the run is between its warm-up and its healing.
    pub fn may_have_faults(&self) -> bool {
        ProcessLink::current().is_some_and(|link| link.run.fault_points.borrow().is_active)
    }

    /// Returns whether the run waits for its nodes to become ready. No fault occurs until they are.
    pub fn is_starting(&self) -> bool {
        ProcessLink::current().is_some_and(|link| link.run.is_starting.get())
    }

    /// Returns whether the workload's clients must close a connection after its reply, and not keep it for the next request.
    pub fn closes_connections(&self) -> bool {
        ProcessLink::current().is_some_and(|link| link.run.closes_connections.get())
    }

    /// Removes the run's next instruction.
    pub fn take_instruction(&mut self) -> Option<Instruction> {
        ProcessLink::current()?.inbox.borrow_mut().instructions.pop_front()
    }

    /// Reports the result of a task.
    pub fn end_task(&mut self, task: TaskId, result: Result<(), String>) {
        if let Some(link) = ProcessLink::current() {
            link.command(Command::EndTask(task, result));
        }
    }

    /// Records why a request has not succeeded.
    pub fn record_error(&mut self, request: RequestId, error: &str) {
        if let Some(link) = ProcessLink::current() {
            link.run.errors.borrow_mut().insert(request, one_line(error));
        }
    }

    /// Records that a request goes on to another node, because this one has not applied it.
    pub fn record_redirection(&mut self, request: RequestId, to: NodeId) {
        if let Some(link) = ProcessLink::current() {
            link.run.redirections.borrow_mut().insert(request, to);
        }
        self.annotate(|_| Annotation::Redirection { operation: request as usize, node: to });
    }

    /// Does work that has limits of its own, and that the limit on the real time of a step does not count.
    pub fn without_watchdog<T>(&self, work: impl FnOnce() -> T) -> T {
        self.context.progress.count();
        let result = work();
        self.context.progress.count();
        result
    }

    /// Ends a request whose outcome is unknown, so that its client need not wait for its timeout.
    pub fn abandon(&mut self, request: RequestId) {
        if let Some(link) = ProcessLink::current() {
            link.command(Command::Complete(request, Outcome::Unknown("indeterminate")));
        }
    }
}
