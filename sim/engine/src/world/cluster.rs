//! The simulated cluster: unmodified nodes in an environment that one event queue drives.

use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::Duration,
};

use strum::VariantArray as _;

use super::site_state::Sites;
use crate::{
    check::violation::Violation,
    events::{
        annotation::Annotation,
        log::{Event, Log},
        trace::RecordedStep,
    },
    input::{
        clock::NodeClock,
        network::{Fate, MessageCounter},
        plan::Extension,
        scenario::Setup as _,
    },
    interface::system::{Effects, Input, ScenarioOf, System},
    record::{
        fault_log::FaultLog,
        omission::Omission,
        tally::{HotCounters, Sometimes, Tally, Topic},
    },
    util::{panics::panic_text, random::Random},
    world::{
        aim::Aim,
        copies::Copies,
        held_timers::TimerSlack,
        host::{CrashPoint, Host, Hosts},
        invariant::{HasInvariants, Invariant as _, StepContext},
        network::{Endpoint, SimNetwork},
        own_disk::{CrashKind, DiskFaults},
        queue::{Queue, QueuedEvent, Wake, waiting::Pending},
        stall::Stall,
    },
};

/// The name of the property that a panic violates.
pub const INVARIANT: &str = "invariant";
/// The name of the property that a mistake in the use of the harness violates, such as a reply to an unknown request.
pub const MISUSE: &str = "misuse";

/// The result of processing one event.
pub enum Turn {
    /// The event was for a node, which may have replied to clients.
    Moved,
    /// A wake-up of the run is due.
    Wake(Wake),
}

/// A callback that receives every message sent, with its send time.
pub type Meter<S> = Box<dyn FnMut(u64, &<S as System>::Message)>;

/// The simulated cluster and its environment.
pub struct World<S: HasInvariants> {
    /// The simulated time, in microseconds since the run began.
    pub(super) at: u64,
    pub(super) queue: Queue<S>,
    /// The nodes and their journals.
    pub hosts: Hosts<S>,
    pub(super) setup: S::Setup,
    /// The network between nodes.
    pub(crate) network: SimNetwork,
    /// The source of fsync latencies.
    pub(super) disks: Random,
    /// The fault injector for the disks, if the system has its own journal.
    pub(super) disk_faults: Option<DiskFaults>,
    /// Processes that exited on their own. The run stops them and schedules their restarts.
    pub(crate) exited: Vec<(u32, CrashKind)>,
    /// The armed crash points, by fault index.
    pub(crate) crash_points: BTreeMap<usize, CrashPoint>,
    /// The jumps of the wall clocks of nodes that have not joined yet, in microseconds. They join with them.
    pub(super) early_jumps: BTreeMap<u32, i64>,
    /// Nodes that found their journals corrupt, with the salvaged entries.
    pub(crate) damaged: Vec<(u32, Vec<S::Entry>)>,
    /// The event log.
    pub log: Log<S>,
    /// The faults that have happened, if a check reads them.
    pub fault_log: Option<FaultLog>,
    /// The parts of the plan that have not happened, if the log keeps its text.
    pub omissions: Vec<Omission>,
    /// The run's counters.
    pub tally: Tally,
    /// The counters of the hot path, which [`Self::close`] moves into the tally.
    counted: [u64; MessageCounter::VARIANTS.len()],
    pub(super) notes: HotCounters,
    pub(super) events: HotCounters,
    /// The number of messages sent.
    pub(crate) sent: u64,
    /// The same, without the acknowledgements and probes of streams.
    pub sent_by_nodes: u64,
    /// An empty buffer, kept to reuse the previous step's allocations.
    pub(super) spare: Option<Box<Effects<S>>>,
    /// Replies to clients, which the run drains after each event.
    pub(crate) answers: Vec<(u64, S::Reply)>,
    /// The invariant checker.
    pub watch: S::Watch,
    /// The first violation detected during a step.
    pub violated: Option<Violation>,
    /// Whether no further node can start.
    pub(crate) has_fixed_nodes: bool,
    /// The node that is kept stale.
    pub(crate) stale: Option<u32>,
    /// The pending messages and timers, while a script is running.
    pub(super) pending: Option<Pending<S>>,
    /// Each node's inputs and effects, if recording is enabled.
    pub(crate) trace: Option<Vec<RecordedStep<S>>>,
    /// The callback for sent messages, if any.
    pub(crate) meter: Option<Meter<S>>,
    /// The value that nodes read with `Io::tuning`.
    pub(crate) tuning: Option<Rc<dyn Any>>,
    /// The source of aimed faults, until the run heals.
    pub(crate) aim: Option<Aim>,
    pub sites: Sites,
    /// Each node's end of each connection, if links are ordered.
    pub(super) connections: Option<BTreeMap<(u32, u32), Endpoint>>,
    /// The active faults that hold events back, and those events.
    pub(super) stalls: Vec<Stall>,
    pub(super) stalled: Vec<QueuedEvent<S>>,
    /// The nodes that get all requests, of which the last takes precedence.
    pub(crate) hot_spots: Vec<u32>,
    /// The messages that late duplicates need.
    pub(super) copies: Copies<S::Message>,
    /// The source of the records that a torn log keeps.
    pub(super) torn_logs: Random,
    pub(super) timer_slack: TimerSlack<S>,
}

impl<S: HasInvariants> World<S> {
    /// Creates the hosts of a scenario without starting their nodes.
    pub(crate) fn new(
        scenario: &ScenarioOf<S>,
        extension: &Extension,
        birth: &S::Birth,
        log: Log<S>,
    ) -> Self {
        let setup = &scenario.cluster;
        let host = |number: u32| {
            let clock = NodeClock::starting_at(setup.start_us(), setup.clock(number));
            let mut host = Host::new(clock, setup.disks());
            host.start_args = Some(birth.clone());
            host
        };
        let (watch, violated) = S::Watch::new(setup, birth);

        Self {
            at: 0,
            queue: Queue::default(),
            hosts: Hosts((1..=setup.nodes()).map(host).collect()),
            setup: setup.clone(),
            network: SimNetwork::new(&scenario.network, Random::new(scenario.seed, "network"))
                .with_fates(&extension.fates),
            disks: Random::new(scenario.seed, "disks"),
            disk_faults: setup.disks().map(|disks| DiskFaults::new(scenario.seed, disks)),
            exited: Vec::new(),
            crash_points: BTreeMap::new(),
            early_jumps: BTreeMap::new(),
            damaged: Vec::new(),
            log,
            fault_log: None,
            omissions: Vec::new(),
            tally: Tally::default(),
            counted: [0; MessageCounter::VARIANTS.len()],
            notes: HotCounters::default(),
            events: HotCounters::default(),
            sent: 0,
            sent_by_nodes: 0,
            spare: None,
            answers: Vec::new(),
            watch,
            violated,
            has_fixed_nodes: false,
            stale: None,
            pending: None,
            trace: None,
            meter: None,
            tuning: None,
            sites: Sites::default(),
            aim: Aim::new(scenario.seed, setup.nodes(), &extension.aimed),
            connections: extension.ordered_links.then(BTreeMap::new),
            stalls: Vec::new(),
            stalled: Vec::new(),
            hot_spots: Vec::new(),
            copies: Copies::for_faults(&extension.faults),
            torn_logs: Random::new(scenario.seed, "torn logs"),
            timer_slack: TimerSlack::new(scenario.seed),
        }
    }

    /// Returns the current time, in microseconds since the run began.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Returns the time since the run began.
    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.at)
    }

    /// Returns the cluster configuration.
    pub fn setup(&self) -> &S::Setup {
        &self.setup
    }

    /// Returns the time of the next event.
    pub(crate) fn next_at(&mut self) -> Option<u64> {
        self.queue.next_at()
    }

    /// Processes the next event, which is one turn of the event loop. Returns `None` if the queue is empty.
    pub(crate) fn process_next(&mut self) -> Option<Turn> {
        // Nothing happens between events, so the time jumps to the next one.
        self.at = self.queue.next_at()?;

        match self.queue.take() {
            // Clients, faults and phases are the run's concern.
            QueuedEvent::Wake(wake) => return Some(Turn::Wake(wake)),
            // A clogged link or a stalled fsync holds the event back until that fault ends.
            due if self.is_stalled(&due) => self.stalled.push(due),
            QueuedEvent::SlackEnds { node } => self.end_slack(node),
            due => match self.slack_of(&due) {
                Some((node, slack_us)) => self.hold_timer(node, due, slack_us),
                None => self.dispatch(due),
            },
        }
        Some(Turn::Moved)
    }

    /// Advances the time to `at`, which must not be after the next event.
    pub(crate) fn skip_to(&mut self, at: u64) {
        self.at = at;
    }

    /// Returns the number of messages, timers and other events that are pending.
    pub(crate) fn pending_events(&self) -> usize {
        self.queue.len() + self.stalled.len()
    }

    /// Schedules a wake-up of the run.
    pub(crate) fn wake(&mut self, at: u64, wake: Wake) {
        self.queue.push(at, QueuedEvent::Wake(wake));
    }

    /// Schedules a call to [`Operator::look`](crate::low_level::operator::Operator::look) at the time `at`.
    pub fn wake_operator(&mut self, at: u64) {
        self.wake(at, Wake::Operator);
    }

    /// Sends an administrative request to a node. The request is dropped if the node is down.
    pub fn change(&mut self, node: u32, change: S::Change) {
        self.schedule_now(QueuedEvent::Change { node, change: Box::new(change) });
    }

    /// Fires a timer of a node one microsecond from now.
    pub fn fire_now(&mut self, node: u32, timer: S::Timer) {
        let starts = self.hosts.get(node).map_or(0, |host| host.starts);
        self.schedule_now(QueuedEvent::Timer { node, starts, timer });
    }

    /// Schedules an event one microsecond from now.
    pub(super) fn schedule_now(&mut self, due: QueuedEvent<S>) {
        self.queue.push(self.at + 1, due);
    }

    /// Delivers a client request to a running node.
    pub(crate) fn ask(&mut self, to: u32, ticket: u64, ask: S::Ask) {
        if self.hosts.get(to).is_some_and(|host| host.paused > 0) {
            self.tally.sometimes(Sometimes::Stalled);
        }
        self.dispatch(QueuedEvent::Ask { to, ticket, ask });
    }

    pub(super) fn host(&mut self, node: u32) -> Option<&mut Host<S>> {
        self.hosts.get_mut(node)
    }

    pub(crate) fn record(&mut self, event: &Event<'_, S>) {
        self.log.record(self.at, event);
    }

    fn count(&mut self, what: MessageCounter) {
        self.counted[what as usize] += 1;
    }

    /// Runs a check with the invariant checker. Only the first violation is kept.
    pub fn look(
        &mut self,
        check: impl FnOnce(&mut S::Watch, &mut StepContext<'_, S>) -> Result<(), Violation>,
    ) {
        let Self { at, setup, hosts, tally, log, .. } = self;
        let mut context = StepContext { at_us: *at, setup, hosts, tally, log };
        if let Err(violation) = check(&mut self.watch, &mut context) {
            self.violated.get_or_insert(violation);
        }
    }

    /// Delivers an event to its node, which may be paused or down.
    pub(super) fn dispatch(&mut self, due: QueuedEvent<S>) {
        let node = match &due {
            QueuedEvent::Arrive { to, .. } | QueuedEvent::Ask { to, .. } => *to,
            QueuedEvent::Timer { node, .. }
            | QueuedEvent::Synced { node, .. }
            | QueuedEvent::JournalIdle { node, .. }
            | QueuedEvent::Disconnected { node, .. }
            | QueuedEvent::Change { node, .. } => *node,
            QueuedEvent::SlackEnds { .. } | QueuedEvent::Wake(_) => {
                unreachable!("these are not delivered to nodes")
            }
        };

        let Some(host) = self.host(node) else {
            // The receiver is a member whose process has not started yet.
            match due {
                QueuedEvent::Arrive { from, to, .. } => {
                    self.count(MessageCounter::Nowhere);
                    self.reset(from, to);
                }
                QueuedEvent::Disconnected { peer, resets, .. } => {
                    self.disconnected(node, peer, resets)
                }
                _ => {}
            }
            return;
        };

        let starts = host.starts;
        let is_running = host.node.is_some();
        if is_running && host.paused > 0 {
            return self.dispatch_to_paused(node, due);
        }

        self.deliver(due, starts, is_running);
    }

    /// Delivers an event to a host whose current incarnation is `starts`.
    #[inline]
    pub(super) fn deliver(&mut self, due: QueuedEvent<S>, starts: u32, is_running: bool) {
        match due {
            // Even the end of a node that is down must count the reset, or its connection would stay cut.
            QueuedEvent::Disconnected { node, peer, resets } => {
                self.disconnected(node, peer, resets)
            }
            // A reset drops the messages that were in flight. They are still queued, so they are dropped here.
            QueuedEvent::Arrive { from, to, id, .. } if self.is_reset(from, to, id) => {
                self.count(MessageCounter::Cut)
            }

            // A message to a node that is down is lost, but its sender may notice: an ordered link resets, and a kernel
            // that has outlived the process may refuse the segment.
            QueuedEvent::Arrive { from, to, id, message } if !is_running => {
                self.reset(from, to);
                self.count(MessageCounter::Nowhere);
                self.record(&Event::ArrivedNowhere(id, to));
                self.refuse(to, from, &message);
            }
            _ if !is_running => {}

            // The node is running, so the event becomes the input of a step.
            QueuedEvent::Arrive { to, from, id, message } => {
                self.count(MessageCounter::Delivered);
                self.record(&Event::Arrived(id, to));
                self.step(to, Input::Message(from, message));
            }
            QueuedEvent::Ask { to, ticket, ask } => self.step(to, Input::Ask(ticket, ask)),
            QueuedEvent::Timer { node, starts: event_starts, timer } if event_starts == starts => {
                self.record(&Event::Fired(node, &timer));
                self.step(node, Input::Timer(timer));
            }
            QueuedEvent::Synced { node, starts: event_starts } if event_starts == starts => {
                self.synced(node)
            }
            QueuedEvent::JournalIdle { node, starts: event_starts, entries }
                if event_starts == starts =>
            {
                self.on_journal_idle(node, entries)
            }
            QueuedEvent::Change { node, change } => {
                self.record(&Event::Changed(node, &*change));
                self.step(node, Input::Change(*change));
            }

            // The event belongs to an earlier incarnation.
            QueuedEvent::Timer { .. }
            | QueuedEvent::Synced { .. }
            | QueuedEvent::JournalIdle { .. }
            | QueuedEvent::SlackEnds { .. }
            | QueuedEvent::Wake(_) => {}
        }
    }

    /// Completes the fsync that a node has in progress, and notifies the node.
    fn synced(&mut self, node: u32) {
        // A system's own journal is fsynced only once the latency has passed, so an earlier crash finds it unsynced.
        if !self.sync_journal(node) {
            return;
        }

        // Only the entries that existed when the fsync began become durable.
        let Some(host) = self.host(node) else { return };
        let (before, durable) = {
            let mut shared = host.io.0.borrow_mut();
            let before = shared.journal.durable();
            shared.journal.end_sync();
            (before, shared.journal.durable())
        };

        // The invariants see the durable entries before the node can act on them.
        let to_index = |n: u64| usize::try_from(n).expect("fits in usize");
        self.look(|checker, context| {
            checker.synced(context, node, to_index(before), to_index(durable))
        });
        self.record(&Event::Synced(node, durable));
        self.log.annotate(self.at, || Annotation::Fsync { node, upto: durable });

        self.step(node, Input::Durable(durable));
        self.schedule_idle_check(node);
    }

    /// Sends a message: decides its fate, and queues each of its arrivals.
    pub(super) fn send(&mut self, from: u32, to: u32, message: S::Message) {
        if self.has_fixed_nodes && self.hosts.get(to).is_none() {
            let message = format!("n{from} sent a message to n{to}, which does not exist");
            self.violated.get_or_insert(Violation::new(MISUSE, message));
        }

        // A message's id is its position among all messages of the run.
        self.sent += 1;
        let is_control = S::summarize_segment(&message).is_some_and(|segment| segment.is_control);
        self.sent_by_nodes += u64::from(!is_control);
        if let Some(meter) = &mut self.meter {
            meter(self.at, &message);
        }
        let id = self.sent;
        self.copies.record(from, to, self.at, &message);

        // Under a script nothing is left to chance: the message waits for a step that names it.
        if let Some(pending) = &mut self.pending {
            pending.message(id, from, to, message.clone());
            self.record(&Event::Sent(id, from, to, &message, Fate::Waits));
            return;
        }

        // The stale node gets no news, whatever the state of its links. Otherwise the network decides.
        let withheld = self.stale == Some(to) && S::is_news(&message);
        let fate = if withheld { Fate::Cut } else { self.network.fate(from, to) };
        let fate = self.fate_in_order(from, to, fate);
        self.record(&Event::Sent(id, from, to, &message, fate));
        self.annotate_fate(id, from, to, &message);

        // Each message has its own delay, so a later one may overtake it, unless links are ordered.
        let at = self.at;
        let arrive = |message| QueuedEvent::Arrive { to, from, id, message };
        match fate {
            Fate::Arrives(after) => self.queue.push(at + after, arrive(message)),
            Fate::HeldBack(after) => {
                self.count(MessageCounter::HeldBack);
                self.queue.push(at + after, arrive(message));
            }
            Fate::Twice(first, second) => {
                self.count(MessageCounter::Doubled);
                self.queue.push(at + first, arrive(message.clone()));
                self.queue.push(at + second, arrive(message));
            }
            Fate::Lost => self.count(MessageCounter::Lost),
            Fate::Cut if withheld => self.count(MessageCounter::Withheld),
            Fate::Cut => self.count(MessageCounter::Cut),
            Fate::Waits => unreachable!("only scripted messages wait"),
        }
    }

    /// Checks the internal invariants of all running nodes.
    pub(crate) fn check_node_invariants(&mut self) {
        for id in self.hosts.nodes() {
            let Some(node) = self.hosts.node(id) else { continue };
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| S::check(node))) {
                let what = format!("n{id}: {}", panic_text(&*panic));
                self.violated.get_or_insert(Violation::new(INVARIANT, what));
            }
        }
    }

    /// Moves the hot-path counters into the tally.
    pub(crate) fn close(&mut self) {
        self.notes.move_to(Topic::Note, &mut self.tally);
        self.events.move_to(Topic::Event, &mut self.tally);
        for what in MessageCounter::VARIANTS {
            self.tally.add_many(Topic::Message, what.name(), self.counted[*what as usize]);
        }
    }
}
