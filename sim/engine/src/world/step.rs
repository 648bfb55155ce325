//! A step of a node, and the application of its effects.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{
    check::violation::Violation,
    events::{
        log::Event,
        trace::{RecordedStep, StepCause},
    },
    input::scenario::Setup as _,
    interface::system::{Effects, Input, System},
    record::{fault_log, tally::Sometimes},
    util::panics::panic_text,
    world::{
        cluster::{INVARIANT, World},
        invariant::{HasInvariants, Invariant as _},
        own_disk::CrashKind,
        queue::QueuedEvent,
    },
};

/// The cause of a step.
pub(super) enum Cause<S: System> {
    Input(Input<S>),
    /// The reset of the connection to this peer.
    Disconnect(u32),
    /// The node only catches up on its ticks.
    Ticks,
}

impl<S: HasInvariants> World<S> {
    /// Runs a node on one input, and applies the effects.
    #[inline]
    pub(super) fn step(&mut self, id: u32, input: Input<S>) {
        // The input is the first part of the step's kind, by which faults are aimed.
        if let Some(aim) = &mut self.aim {
            match &input {
                Input::Message(_, message) => aim.observe_received::<S>(message),
                Input::Timer(timer) => _ = aim.observe("fired", timer),
                Input::Change(change) => _ = aim.observe("change", change),
                Input::Ask(..) => aim.mark("request"),
                Input::Durable(_) => aim.mark("fsync"),
            }
        }

        self.run_step(id, Cause::Input(input));
    }

    /// Takes one step of a node, if it is running: calls its code, checks the invariants, and applies the effects.
    pub(super) fn run_step(&mut self, id: u32, cause: Cause<S>) {
        let at = self.at;
        let due_ticks = self.due_ticks(id);

        // The node consumes its input, so a trace needs a copy.
        let traced_cause = match (&self.trace, &cause) {
            (Some(_), Cause::Input(input)) => Some(Box::new(StepCause::Input(input.clone()))),
            _ => None,
        };

        let Some(host) = self.host(id) else { return };
        let Some(node) = &mut host.node else { return };
        let entries_before = host.io.0.borrow().journal.len();
        let clock = host.clock;
        let io = &host.io;
        let set_clocks = |at: u64| {
            let mut shared = io.0.borrow_mut();
            shared.now_us = clock.wall_us(at);
            shared.uptime_us = clock.uptime_us(at);
            shared.set_time(at);
        };

        // The node first catches up on its ticks, each with the clock readings of its own time. What it does is only
        // collected in `io`, so no other node runs meanwhile.
        let stepped = catch_unwind(AssertUnwindSafe(|| {
            for tick_at in due_ticks {
                set_clocks(tick_at);
                S::look(node);
            }
            set_clocks(at);
            match cause {
                Cause::Input(input) => S::step(node, input, io),
                Cause::Disconnect(peer) => S::disconnected(node, peer, io),
                Cause::Ticks => {}
            }
        }));
        self.log_file_operations(id);

        // A panic fails the run, and the effects of its step are never applied.
        if let Err(panic) = stepped {
            let what = format!("n{id} panicked: {}", panic_text(&*panic));
            self.violated.get_or_insert(Violation::new(INVARIANT, what));
            return;
        }

        // The invariants and the aiming both read the effects from `io`, so they come before those are taken.
        self.look(|checker, context| checker.stepped(context, id, entries_before));
        self.aim_at_step(id, entries_before);
        if self.sites.watched_until_us.is_some() {
            self.pass_sites_of_step(id);
        }
        self.take_effects(id, entries_before, traced_cause);
    }

    /// Classifies the step that a node has just taken, and may aim a fault at it.
    fn aim_at_step(&mut self, id: u32, entries_before: usize) {
        let Some(aim) = &mut self.aim else { return };
        let Some(host) = self.hosts.get(id) else { return };

        // The step's kind consists of its input, which is already observed, and its outputs.

        let shared = host.io.0.borrow();
        let Effects { messages, replies, notes, .. } = &*shared.effects;
        let journal = &shared.journal;
        let entries = journal.since(entries_before);
        let mut has_sent = false;
        for (to, message) in messages {
            has_sent |= aim.observe_sent::<S>(*to, message);
        }
        for entry in entries {
            aim.observe("appended", entry);
        }
        for note in notes.iter() {
            aim.mark(note);
        }
        if !replies.is_empty() {
            aim.mark("reply");
        }

        let has_effect = has_sent || entries.len() + notes.len() + replies.len() > 0;
        aim.end_step(self.at, id, has_effect, journal.durable() < journal.len() as u64);

        // The step's messages are not sent yet, so those that the aiming has just chosen can still be copied.
        for key in aim.wanted_copies.drain(..) {
            self.copies.expect(key);
        }

        // A reply that has relied on an unsynced entry, on any node, becomes wrong if that entry is lost.
        if !replies.is_empty() && aim.wants_power_cut(self.at) {
            let is_unsynced = |node: &u32| {
                self.hosts.get(*node).is_some_and(|host| {
                    let journal = &host.io.0.borrow().journal;
                    journal.durable() < journal.len() as u64
                })
            };
            aim.cut_power(self.at, id, self.hosts.nodes().filter(is_unsynced).collect());
        }
    }

    /// Refreshes a node's clock readings, so that queries see the current time rather than that of its last step.
    pub(crate) fn refresh_clocks(&mut self, node: u32) {
        let at = self.at;
        if let Some(host) = self.host(node) {
            let mut shared = host.io.0.borrow_mut();
            shared.now_us = host.clock.wall_us(at);
            shared.uptime_us = host.clock.uptime_us(at);
        }
    }

    /// Returns the times of the ticks that a node is due. Ticks are not queued, but replayed before the next step.
    fn due_ticks(&mut self, id: u32) -> impl Iterator<Item = u64> + use<S> {
        let at = self.at;
        let interval_us = S::look_every_us(&self.setup).unwrap_or(u64::MAX).max(1);
        let last_tick_at = self.host(id).map_or(at, |host| host.last_tick_at);

        let mut count = 0;
        if at - last_tick_at >= interval_us
            && let Some(host) = self.host(id)
        {
            count = (at - last_tick_at) / interval_us;
            host.last_tick_at = last_tick_at + count * interval_us;
        }
        (1..=count).map(move |tick| last_tick_at + tick * interval_us)
    }

    /// Turns the effects of a node's step into events. The step's journal entries start at index `entries_before`.
    pub(super) fn take_effects(
        &mut self,
        id: u32,
        entries_before: usize,
        traced_cause: Option<Box<StepCause<S>>>,
    ) {
        self.release_timers(id);

        let Some(host) = self.hosts.get_mut(id) else { return };
        let starts = host.starts;
        let has_exited = std::mem::take(&mut host.io.0.borrow_mut().has_exited);

        // The node gets the emptied buffers of the previous step, so that a step need not allocate.
        let spare = self.spare.take().unwrap_or_default();
        let mut effects = std::mem::replace(&mut host.io.0.borrow_mut().effects, spare);
        if let Some(cause) = traced_cause {
            self.trace_step(id, *cause, &effects, entries_before);
        }
        self.annotate_appends(id, entries_before);

        // A crash point cuts the step short: only some of its outputs leave, and its fsync never completes.
        let begins_sync = self.begins_sync(id);
        let crashes =
            !self.crash_points.is_empty() && self.pass_crash_point(id, &mut effects, begins_sync);
        let begins_sync = begins_sync && !crashes;

        for note in &effects.notes {
            self.notes.add(note);
            self.record(&Event::Noted(id, note));
        }
        effects.notes.clear();

        // Timers and fsyncs carry the node's incarnation, so that a crash cancels them without a search of the queue.
        for (timer, after_us) in effects.timers.drain(..) {
            if let Some(pending) = &mut self.pending {
                pending.timer(id, timer);
                continue;
            }
            self.queue.push(self.at + after_us, QueuedEvent::Timer { node: id, starts, timer });
        }

        if begins_sync {
            if effects.messages.is_empty() && effects.replies.is_empty() {
                self.events.add(Sometimes::Waited.into());
            }
            let (min, max) = self.setup.sync_us();
            let latency_us = self.disks.random_range(min..=max) + self.extra_sync_latency_us(id);
            if self.pending.is_none() {
                self.queue.push(self.at + latency_us, QueuedEvent::Synced { node: id, starts });
            }
        }

        // The outputs do not wait for the fsync. A node that needs durability must hold them back itself.
        for (to, message) in effects.messages.drain(..) {
            self.send(id, to, message);
        }
        if !effects.replies.is_empty() {
            self.answers.append(&mut effects.replies);
        }
        self.spare = Some(effects);

        if has_exited && !self.is_exiting(id) {
            self.log_downtime(fault_log::EXIT, id);
            self.exit(id, CrashKind::Process);
        }

        // A script has no step for an fsync, so it completes at once.
        if begins_sync && self.pending.is_some() {
            self.dispatch(QueuedEvent::Synced { node: id, starts });
        }
    }

    /// Begins an fsync of a node's journal if one is needed, and returns whether it did.
    fn begins_sync(&mut self, id: u32) -> bool {
        let Some(host) = self.host(id) else { return false };
        if host.storage.is_some() {
            self.write_journal(id)
        } else {
            host.io.0.borrow_mut().journal.begin_sync()
        }
    }

    /// Adds a step to the trace, if one is being recorded.
    pub(super) fn trace_step(
        &mut self,
        node: u32,
        cause: StepCause<S>,
        effects: &Effects<S>,
        entries_before: usize,
    ) {
        let Some(trace) = &mut self.trace else { return };
        // No other engine models administrative requests.
        if matches!(cause, StepCause::Input(Input::Change(_))) {
            return;
        }

        let Some(host) = self.hosts.get(node) else { return };
        let shared = host.io.0.borrow();
        let entries = shared.journal.since(entries_before).to_vec();
        let effects = Effects { entries, ..effects.clone() };
        let now_us = shared.now_us;
        let uptime_us = shared.uptime_us;
        trace.push(RecordedStep { node, now_us, uptime_us, given: cause, effects });
    }
}
