//! The oracle: a client that pipelines every command of the command table, and compares each reply with a sequential
//! map.
//!
//! It is the only writer of its keys, and uses only levels at which a connection sees its own writes. So each reply has
//! one right value, or a few after a write whose outcome is unknown.
//!
//! A step is a command with its expected reply. It is silent if CLIENT REPLY suppresses that reply. A connection is
//! strong if it reads and writes at majority levels, and otherwise weak. The load is the part of a run before its
//! faults heal.

mod appenders;
mod audit;
mod backup;
mod check;
mod claims;
mod commands;
mod conditional;
pub(super) mod contenders;
pub(super) mod coverage;
mod differential;
pub(super) mod errors;
mod model;
mod script_arity;
mod script_cache;
mod session;
mod step;
mod timing;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use kv::{
    core::{
        quorum::Level,
        ring::{RING_SIZE, slot_of},
    },
    resp::table::{Lookup, spec::CommandSpec},
};
use madsim::time::sleep;
use sim_engine::{
    Random, Violation,
    low_level::{swarm::pick, tally::Topic},
};

use self::{
    claims::Claims,
    errors::is_transient,
    model::{Model, Window},
    session::{Levels, Session},
    step::{Expect, Step},
    timing::Timing,
};
use super::{
    client::{P15, reply_parser::Reply},
    cluster::Cluster,
    eligibility::may_lose_writes,
    recorder::{Recorder, wall_us},
};
use crate::{
    generate::keys::{Slots, in_slot},
    scenario::{self, Scenario},
};

/// The part of a key that marks it as the oracle's.
const KEY_MARK: &str = "}~";
/// The number of keys that most commands use.
const HOT_KEYS: usize = 6;
/// The approximate number of pipelines during the load.
const PIPELINES_UNDER_LOAD: u64 = 25;
/// The time after healing within which an open connection must get its next reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// The levels of a strong connection. QUORUM appears twice, so that it is drawn more often.
const MAJORITY_LEVELS: [Level; 4] = [Level::Quorum, Level::Quorum, Level::All, Level::Linearizable];
/// A time that no run reaches, and to which a skew or a TTL can be added without overflow.
const NEVER_MS: u64 = u64::MAX / 4;
/// The number of characters of a reply that a log line shows.
const SHOWN_CHARS: usize = 200;

/// Returns whether a key is the oracle's.
pub fn owns(key: &str) -> bool {
    key.contains(KEY_MARK)
}

/// The oracle of a run.
pub struct Oracle {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    setup: scenario::Cluster,
    /// The duration of the load, unless its faults may lose acknowledged writes.
    load: Option<Duration>,
    /// The maximum skew of any clock.
    skew_ms: u64,
    random: Random,
    slots: Slots,
    /// The slot of many keys.
    crowded_slot: u16,
    /// The slots of the scenario's keys, and of all keys that the map has had.
    used_slots: BTreeSet<u16>,
    /// The keys that the current connection uses.
    model: Model,
    /// The keys of connections at majority levels, while the current one has keys of its own.
    shelved: Option<Model>,
    /// The keys that most commands use at present.
    hot_keys: Vec<String>,
    session: Session,
    /// The last cursor that SCAN returned.
    cursor: u64,
    /// A counter that makes keys and values unique.
    serial: u64,
    /// Whether no fault or limit can explain a failed plain request.
    is_healthy: bool,
    /// The errors of a conditional command that nothing can explain while the cluster is healthy.
    unexplained_if_conditional: &'static [&'static str],
    timing: Timing,
    /// Whether the differential workload, the appenders and the audit of the script caches run.
    checks_sessions: bool,
    /// The random stream of those three.
    session_random: Random,
    /// The times at which faults and ring changes begin, in milliseconds of the load.
    event_times_ms: Vec<u64>,
    claims: Claims,
}

impl Oracle {
    /// Creates the oracle, if the scenario has one.
    pub fn of(
        scenario: &Scenario,
        cluster: &Arc<Cluster>,
        recorder: &Arc<Recorder>,
        skew_us: u64,
    ) -> Option<Self> {
        if !scenario.cluster.tuning.oracle {
            return None;
        }

        let setup = scenario.cluster.clone();
        let load = Duration::from_millis(scenario.heal_at_ms);
        let slots = Slots::of(&setup);
        let mut random = Random::new(scenario.seed, "oracle");

        let keys = scenario.operations.iter().map(|operation| operation.action.key());
        let faults = scenario.faults.iter().map(|fault| fault.at_ms);
        let events = faults.chain(scenario.changes.iter().map(|change| change.at_ms));

        Some(Self {
            cluster: cluster.clone(),
            recorder: recorder.clone(),
            setup,
            load: if may_lose_writes(scenario) { None } else { Some(load) },
            skew_ms: skew_us.div_ceil(1_000),
            crowded_slot: slots.draw(&mut random),
            used_slots: keys.map(|key| slot_of(key, RING_SIZE).0).collect(),
            random,
            slots,
            model: Model::default(),
            shelved: None,
            hot_keys: Vec::new(),
            // This placeholder is replaced by the first connection.
            session: Session::new(0, 1, Levels::QUORUM),
            cursor: 0,
            serial: 0,
            is_healthy: false,
            unexplained_if_conditional: &["BUSY"],
            timing: Timing::of(scenario),
            checks_sessions: scenario.cluster.tuning.sessions
                && scenario.cluster.config.allows_conditional_writes(),
            session_random: Random::new(scenario.seed, "sessions"),
            event_times_ms: events.filter(|at| *at < scenario.heal_at_ms).collect(),
            claims: Claims::default(),
        })
    }

    /// Writes many keys, and then sends pipelines until the load ends.
    pub async fn run_under_load(mut self) -> Result<Self, Violation> {
        let Some(load) = self.load else { return Ok(self) };

        let mut tasks = Vec::new();
        if self.checks_sessions {
            tasks.extend(self.start_differential());
            tasks.extend(self.start_appenders());
        }

        self.fill().await?;
        let mean_pause_us =
            u64::try_from(load.as_micros()).unwrap_or(u64::MAX) / PIPELINES_UNDER_LOAD;
        while !self.recorder.is_load_over.load(Ordering::Relaxed) {
            self.pipeline().await?;
            sleep(Duration::from_micros(self.random.random_range(0..=2 * mean_pause_us))).await;
        }

        for task in tasks {
            task.await.expect("a client does not panic")?;
        }
        Ok(self)
    }

    /// Draws a time of the load, mostly just before a fault or a ring change.
    fn eventful_time(&mut self) -> Duration {
        let random = &mut self.session_random;
        let at_ms = if self.event_times_ms.is_empty() || random.random_bool(0.3) {
            let load_ms = self.load.unwrap_or_default().as_millis() as u64;
            random.random_range(0..=load_ms / 2)
        } else {
            pick(&self.event_times_ms, random)
        };

        let lead_ms = random.random_range(0..100);
        Duration::from_millis(at_ms.saturating_sub(lead_ms))
    }

    /// Returns what any node's clock may read between two true times. The extra millisecond covers their rounding.
    fn window(&self, start_ms: u64, end_ms: u64) -> Window {
        let earliest_ms = start_ms - self.skew_ms;
        let latest_ms = end_ms + self.skew_ms + 1;
        earliest_ms..=latest_ms
    }

    /// Writes new keys with one MSET, so that slots, pages and segments fill up.
    async fn fill(&mut self) -> Result<(), Violation> {
        self.connect(Levels::QUORUM).await?;
        let count = pick(&[5, 30, 30, 150], &mut self.random);
        let keys = (0..count).map(|_| self.new_key()).collect();
        let step = self.mset(keys);
        self.exchange(&[step]).await.map(drop)
    }

    /// Sends one pipeline, often on a new connection. Sometimes disconnects before it has read all replies.
    async fn pipeline(&mut self) -> Result<(), Violation> {
        if self.session.stream.is_none() || self.random.random_bool(0.4) {
            let levels = self.draw_levels();
            self.connect(levels).await?;
        }

        let steps = self.draw_pipeline();
        let is_abandoned = self.random.random_bool(0.04);
        let max_replies =
            if is_abandoned { Some(self.random.random_range(0..steps.len())) } else { None };
        self.exchange_up_to(&steps, max_replies).await.map(drop)
    }

    /// Draws the steps of a pipeline, which stops growing once it has a QUIT.
    fn draw_pipeline(&mut self) -> Vec<Step> {
        let length = pick(&[1, 3, 8, 16, 40], &mut self.random);
        let is_plain = self.random.random_bool(0.25);
        let has_quit =
            |steps: &[Step]| steps.iter().any(|step| matches!(step.expect, Expect::Quit));

        let mut steps = Vec::new();
        if !is_plain && self.random.random_bool(0.1) {
            steps.push(self.deadline());
        }
        while steps.len() < length && !has_quit(&steps) {
            steps.extend(if is_plain { vec![self.plain_step()] } else { self.draw_steps() });
        }

        // A final reply shows that the silent commands have run. After a QUIT, the added command gets none either.
        if steps.last().is_some_and(|step| step.is_silent) {
            steps.push(Step { is_silent: has_quit(&steps), ..self.plain_step() });
        }
        steps
    }

    /// Returns the levels of a new connection.
    fn default_levels(&self) -> Levels {
        let server = self.setup.tuning.server;
        Levels { read: server.default_read, write: server.default_write }
    }

    /// Draws a read level and a write level at which a connection sees its own writes.
    fn draw_levels(&mut self) -> Levels {
        let any = Levels::draw(&Level::EVERY, &mut self.random);
        let strong = Levels::draw(&MAJORITY_LEVELS, &mut self.random);
        let levels = pick(&[self.default_levels(), any, strong], &mut self.random);

        // Weak levels suffice only on a fixed ring, and if every read meets a replica that has the write.
        let Levels { read, write } = levels;
        let overlaps = read == Level::Session || read == Level::All || write == Level::All;
        let weak_suffices = self.cluster.ring_stays() && (overlaps || self.setup.replication == 1);
        let is_strong = read.is_majority() && write.is_majority();
        if weak_suffices || is_strong { levels } else { strong }
    }

    /// Connects to a random node. Weak levels give no guarantee across connections, so such a connection gets new keys.
    async fn connect(&mut self, levels: Levels) -> Result<(), Violation> {
        let nodes = self.cluster.nodes();
        let node = if nodes.is_empty() { 1 } else { pick(&nodes, &mut self.random) };
        self.session = Session::new(self.session.number + 1, node, levels);

        // If the last connection was weak, drop its keys and return to those of the strong connections.
        if let Some(shelved) = self.shelved.take() {
            self.model = shelved;
            self.hot_keys.clear();
        }

        // A weak connection starts with an empty map.
        if !self.session.is_strong() {
            self.shelved = Some(std::mem::take(&mut self.model));
            self.hot_keys.clear();
        }

        self.session.open().await;
        if levels != self.default_levels() {
            self.exchange(&[self.session.select_levels()]).await?;
        }
        Ok(())
    }

    /// Sends commands, checks their replies, and returns the last one unless it is a transient error.
    async fn exchange(&mut self, steps: &[Step]) -> Result<Option<Reply>, Violation> {
        self.exchange_up_to(steps, None).await
    }

    /// Like [`Self::exchange`], but disconnects after `max_replies`.
    async fn exchange_up_to(
        &mut self,
        steps: &[Step],
        max_replies: Option<usize>,
    ) -> Result<Option<Reply>, Violation> {
        if self.session.stream.is_none() {
            return Ok(None);
        }

        let sent_ms = wall_us() / 1_000;
        let timeout = REPLY_TIMEOUT + self.load.unwrap_or_default();
        self.session.send(steps, &mut self.random).await;

        let mut last = None;
        let mut silent = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            if Some(index) == max_replies {
                self.session.stream = None;
            }
            if step.is_silent {
                silent.push(step);
                continue;
            }

            let received = self.session.receive(timeout).await;
            last = received.map_err(|problem| self.violation(step, &problem))?;

            // A command without a reply may run until long after the connection has closed.
            let end_ms = if last.is_some() { wall_us() / 1_000 } else { NEVER_MS };
            let now = self.window(sent_ms, end_ms);

            // The silent commands before this one have an unknown outcome, and no reply that could be wrong.
            for earlier in silent.drain(..) {
                drop(self.apply(earlier, None, &now));
            }
            self.check(step, last.as_ref(), &now)?;

            if matches!(step.expect, Expect::Quit) {
                // The commands after QUIT must not run.
                return match self.session.receive(timeout).await {
                    Ok(None) => Ok(None),
                    other => Err(self.violation(step, &format!("{other:?} follows the reply"))),
                };
            }
        }
        Ok(last.filter(|reply| !is_transient(reply)))
    }

    /// Logs a reply, checks it, and applies its step to the map. `reply` is `None` if the connection has closed.
    fn check(&mut self, step: &Step, reply: Option<&Reply>, now: &Window) -> Result<(), Violation> {
        let shown: String = format!("{reply:?}").chars().take(SHOWN_CHARS).collect();
        let Session { number, node, .. } = self.session;
        // These replies are long, and only a part of them is checked.
        let is_worth_logging = !matches!(step.expect, Expect::Text(_) | Expect::Success);
        let logged = if is_worth_logging { &shown } else { "" };
        self.recorder.log(format!("oracle #{number} -> n{node}: {} {logged}", step.describe()));

        if let Some(problem) = self.apply(step, reply, now) {
            return Err(self.violation(step, &format!("it replied {shown}, but {problem}")));
        }

        // Only a command that got its result counts as covered.
        let arguments = step.words[1..].iter().map(String::as_bytes);
        if let Lookup::Entry(spec) = CommandSpec::lookup(step.words[0].as_bytes(), arguments)
            && reply.is_some_and(|reply| !is_transient(reply))
        {
            self.recorder.count(Topic::Note, spec.name);
        }
        Ok(())
    }

    /// Builds the violation for a wrong reply. That of a listing has a property of its own.
    fn violation(&self, step: &Step, problem: &str) -> Violation {
        let Session { number, node, read, write, .. } = self.session;
        let property =
            if matches!(step.expect, Expect::Scan(..) | Expect::Keys(_)) { "P18" } else { P15 };
        let message = format!(
            "wrong reply: the oracle's connection #{number} (read {read}, write {write}) sent {} to n{node}; {problem}",
            step.describe()
        );
        Violation::new(property, message)
    }

    /// Returns a key that has never been used: in the crowded slot or at a boundary, and sometimes of the maximum length.
    fn new_key(&mut self) -> String {
        self.serial += 1;
        let is_crowded = self.random.random_bool(0.4);
        let slot = if is_crowded { self.crowded_slot } else { self.slots.draw(&mut self.random) };
        self.used_slots.insert(slot);

        let mut key = in_slot(slot, &format!("~{}", self.serial));
        if self.random.random_bool(0.05) {
            // The limit counts characters, so the padding has two bytes for each.
            key += &"é".repeat(self.setup.config.limits.key - key.len());
        }
        self.model.add(&key);
        key
    }

    /// Returns one of a few keys, so that the commands of a pipeline depend on each other. Replaces a key now and then,
    /// and whenever its state has become uncertain.
    fn key(&mut self) -> String {
        let at = self.random.random_range(0..HOT_KEYS);
        if let Some(key) = self.hot_keys.get(at) {
            let keep_probability = if self.model.is_certain(key) { 0.97 } else { 0.5 };
            if self.random.random_bool(keep_probability) {
                return key.clone();
            }
            self.hot_keys.swap_remove(at);
        }

        // About half of the indexes are beyond the end, and yield a new key.
        let index = self.random.random_range(0..=2 * self.model.keys().count());
        let known = self.model.keys().nth(index).cloned();
        let key = known.unwrap_or_else(|| self.new_key());
        self.hot_keys.push(key.clone());
        key
    }

    /// Returns a new value: usually short, and sometimes empty or of the maximum length.
    fn value(&mut self) -> String {
        self.serial += 1;
        let value = format!("v{}", self.serial);
        let limit = self.setup.config.limits.value;

        match self.random.random_range(0..40) {
            0 => String::new(),
            1 => format!("{value}\r\n"),
            2 => format!("{value}{}", "é".repeat(limit - value.len())),
            3..6 => {
                format!("{value}{}", ".".repeat(self.random.random_range(0..=limit - value.len())))
            }
            _ => value,
        }
    }
}
