//! Node lifecycle: starts, crashes and clock jumps.

use crate::{
    events::{annotation::Annotation, log::Event, trace::StepCause},
    input::{
        clock::NodeClock,
        fault_titles::{KILL, POWER_FAILURE},
        scenario::Setup as _,
    },
    interface::system::Effects,
    record::{fault_log::Ending, tally::Sometimes},
    world::{
        cluster::World,
        host::{CrashPoint, Host},
        invariant::{HasInvariants, Invariant as _},
        own_disk::CrashKind,
    },
};

impl<S: HasInvariants> World<S> {
    /// Starts an additional node. If the system has its own journal, `head_start` holds its initial entries, such as
    /// those salvaged from a corrupt journal. Unused node numbers below `node` become hosts that never start.
    pub fn join(&mut self, node: u32, birth: S::Birth, head_start: Vec<S::Entry>) {
        while self.hosts.0.len() < node as usize {
            let clocks = self.setup.clocks();
            let index = self.hosts.0.len() % clocks.len().max(1);
            let clock = clocks.get(index).copied().unwrap_or_default();
            let clock = NodeClock::starting_at(self.setup.start_us(), clock);
            self.hosts.0.push(Host::new(clock, self.setup.disks()));

            let id = u32::try_from(self.hosts.0.len()).expect("node numbers fit in u32");
            if let Some(by_us) = self.early_jumps.remove(&id).filter(|by_us| *by_us != 0) {
                self.jump(id, by_us);
            }
        }

        if let Some(host) = self.host(node) {
            host.start_args = Some(birth);
        }
        self.set_salvaged(node, head_start);
        self.start(node);
    }

    /// Keeps a node from starting until it [joins](Self::join).
    pub fn hold_back(&mut self, node: u32) {
        if let Some(host) = self.host(node) {
            host.start_args = None;
        }
    }

    /// Stops a node permanently.
    pub fn retire(&mut self, node: u32) {
        self.crash(node, CrashKind::Power);
        self.hold_back(node);
    }

    /// Starts or restarts a node, recovering its journal.
    pub(crate) fn start(&mut self, id: u32) {
        let at = self.at;
        let setup = self.setup.clone();
        let Some(host) = self.host(id) else { return };
        let Some(birth) = host.start_args.clone() else { return };
        if host.node.is_some() || host.down > 0 {
            return;
        }

        // If its own journal does not open, the node stays down, and the run deals with the cause.
        let has_storage = host.storage.is_some();
        let opened = if has_storage { self.open_journal(id) } else { None };
        if has_storage && opened.is_none() {
            return;
        }

        // A new incarnation begins. The timers and fsyncs of the previous one may still be queued, and are ignored.
        let tuning = self.tuning.clone();
        let Some(host) = self.host(id) else { return };
        host.clock.boot(at);
        host.starts += 1;
        host.last_tick_at = at;
        let recovered = {
            let mut shared = host.io.0.borrow_mut();
            shared.now_us = host.clock.wall_us(at);
            shared.uptime_us = host.clock.uptime_us(at);
            shared.started_us = at;
            shared.set_time(at);
            shared.tuning = tuning;
            opened.unwrap_or_else(|| shared.journal.since(0).to_vec())
        };

        // Like a step, the start is checked by the invariants, and may append, send and set timers.
        let entries_before = host.io.0.borrow().journal.len();
        host.node = Some(S::start(&setup, id, birth, recovered, host.io.clone()));
        self.record(&Event::Started(id));
        self.log_ending(Ending::Start(id));
        self.log_file_operations(id);
        if entries_before > 0 {
            self.tally.sometimes(Sometimes::Restarted);
        }
        self.look(|checker, context| checker.started(context, id));
        self.take_effects(id, entries_before, Some(Box::new(StepCause::Start)));
    }

    /// Crashes a node. Unsynced entries are lost; with the system's own journal or a torn log, some may survive.
    pub(crate) fn crash(&mut self, id: u32, kind: CrashKind) {
        self.stop_journal(id, kind);
        self.crash_points.retain(|_, point| point.node != id || point.steps.is_some());

        // If only the process dies, the kernel lives on: it closes the streams, and keeps the page cache.
        let kills = |host: &Host<S>| host.io.0.borrow().conditions.process_crash > 0;
        let is_kill = kind == CrashKind::Process || self.hosts.get(id).is_some_and(kills);
        self.log_downtime(if is_kill { KILL } else { POWER_FAILURE }, id);
        self.close_streams(id, is_kill);
        self.crash_volume(id, is_kill);
        self.tear_log(id);

        // The fault counts even if the node is already down, because each crash has its own restart.
        let Some(host) = self.host(id) else { return };
        host.down += 1;
        host.backlog.clear();
        let was_running = host.node.take().is_some();
        let has_storage = host.storage.is_some();
        let lost = was_running.then(|| {
            let mut shared = host.io.0.borrow_mut();
            *shared.effects = Effects::default();
            shared.now_us = 0;
            shared.uptime_us = 0;
            if has_storage { shared.journal.stop() } else { shared.journal.crash() }
        });
        if let Some(pending) = &mut self.pending {
            pending.stopped(id);
        }

        // The rest applies only to a node that was running.
        let Some(lost) = lost else { return };
        self.record(&Event::Stopped(id, lost));
        let entries = self.hosts.get(id).map_or(0, |host| host.io.0.borrow().journal.len());
        self.trace_step(id, StepCause::Crash, &Effects::default(), entries);
        if lost > 0 {
            self.tally.sometimes(Sometimes::CrashLost);
        }

        for peer in self.hosts.nodes().filter(|peer| *peer != id) {
            self.reset(id, peer);
        }
    }

    /// Makes a process end after its current step, unless it already does.
    pub(super) fn exit(&mut self, id: u32, kind: CrashKind) {
        if !self.is_exiting(id) {
            self.exited.push((id, kind));
        }
    }

    /// Returns whether a process has exited, and the run has yet to stop it.
    pub(super) fn is_exiting(&self, id: u32) -> bool {
        self.exited.iter().any(|(node, _)| *node == id)
    }

    /// Lets the kernel close the streams of a node that crashes, if only the process dies.
    fn close_streams(&mut self, id: u32, is_kill: bool) {
        let Some(host) = self.host(id) else { return };
        let Some(node) = &mut host.node else { return };
        host.is_kernel_alive = is_kill;
        if host.is_kernel_alive {
            for (to, segment) in S::closing_segments(node) {
                self.send(id, to, segment);
            }
        }
    }

    /// Lets the kernel of a node that is down respond to a message, if only the process has died.
    pub(super) fn refuse(&mut self, id: u32, peer: u32, message: &S::Message) {
        if self.hosts.get(id).is_some_and(|host| host.is_kernel_alive)
            && let Some(refusal) = S::refuse_segment(message)
        {
            self.send(id, peer, refusal);
        }
    }

    /// Makes a prefix of the unsynced entries of a node that crashes durable, if its log is torn.
    fn tear_log(&mut self, id: u32) {
        let Some(host) = self.hosts.get(id).filter(|host| host.storage.is_none()) else { return };
        let mut shared = host.io.0.borrow_mut();
        let before = shared.journal.durable();
        let appended = shared.journal.len() as u64;
        if shared.conditions.torn_log == 0 || before == appended {
            return;
        }

        let upto = self.torn_logs.random_range(before..=appended);
        shared.journal.write_back(upto);
        drop(shared);

        self.look(|checker, context| checker.synced(context, id, before as usize, upto as usize));
        if upto > before {
            self.log.annotate(self.at, || Annotation::WriteBack { node: id, upto });
        }
    }

    /// Applies a node's crash points to a step, discarding the outputs after the crash. Returns whether the node
    /// crashes.
    #[cold]
    pub(super) fn pass_crash_point(
        &mut self,
        id: u32,
        effects: &mut Effects<S>,
        syncs: bool,
    ) -> bool {
        // A step without an output or an fsync does not count toward a crash point.
        let outputs = effects.messages.len() + effects.replies.len();
        if outputs == 0 && !syncs {
            return false;
        }

        let points = self.crash_points.values_mut().filter(|point| point.node == id);
        let Some(sent) = points.filter_map(CrashPoint::pass).min() else { return false };

        // Replies are sent first, so that a client can learn of something that no peer receives.
        effects.messages.truncate(sent.saturating_sub(effects.replies.len()));
        effects.replies.truncate(sent);

        if !self.is_exiting(id) {
            self.exited.push((id, CrashKind::Power));
            self.tally.sometimes(if sent < outputs {
                Sometimes::StepCutShort
            } else {
                Sometimes::CrashAfterStep
            });
        }
        true
    }

    /// Removes one fault that keeps a node down, and starts the node if none remains.
    pub(crate) fn restart(&mut self, id: u32) {
        let Some(host) = self.host(id) else { return };
        host.down = host.down.saturating_sub(1);
        self.start(id);
    }

    /// Steps a node's wall clock.
    pub(crate) fn jump(&mut self, id: u32, by_us: i64) {
        let at = self.at;
        if let Some(host) = self.host(id) {
            host.clock.jump(by_us);
            host.jumped = Some(at);
        } else {
            *self.early_jumps.entry(id).or_default() += by_us;
        }
    }
}
