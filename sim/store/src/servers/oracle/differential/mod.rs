//! The differential workload: two connections take turns on a key, with pipelines of conditional commands, plain
//! commands, transactions and scripts. A sequential model checks every reply.
//!
//! Once the guarantees no longer determine a key's state, as after a plain write that timed out, its plan ends.
//!
//! A pair is the two connections of a key, and a turn is the number of one of them, 0 or 1. A plan lists all that they
//! will send. A key is settled when no command with an unknown outcome can still change it. The load is the part of a
//! run before its faults heal, and the audit follows it.

mod connection;
mod generator;
mod model;
mod states;
mod strings;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use kv::core::{quorum::Level, ring::RING_SIZE};
use madsim::{
    task::{JoinHandle, spawn},
    time::sleep,
};
use redis_model::Time;
use sim_engine::{Random, Violation, low_level::swarm::pick};

use self::{
    generator::{Action, Generator},
    model::{Model, Settings},
    states::Stop,
};
use super::{
    Oracle, REPLY_TIMEOUT,
    coverage::SessionEvent,
    errors::{Outcome, code},
    session::Session,
    step::Step,
};
use crate::{
    generate::keys::in_slot,
    properties::catalog::Guarantee,
    servers::{
        client::{P15, reply_parser::Reply},
        cluster::{Cluster, machine},
        recorder::{Recorder, wall_us},
    },
};

/// The number of keys during the load, and in the healed cluster. Each has a task of its own.
const KEYS_UNDER_LOAD: usize = 4;
const KEYS_WHEN_HEALED: usize = 8;
/// The number of keys for weak reads while a node lags.
const KEYS_WHILE_LAGGING: usize = 4;
/// The latency of the links to a lagging node.
const LAG_US: u64 = 80_000;
/// The length of a plan, in parts such as a transaction or a script.
const PARTS_PER_KEY: usize = 5;
/// The number of GETEX commands that may try to settle an unknown outcome.
const SETTLE_ATTEMPTS: usize = 3;
/// The number of earlier commands that a violation shows.
const SHOWN_COMMANDS: usize = 16;

/// The part of a run in which a pair follows its plan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The plan ends with the load, if not sooner.
    Load,
    Audit,
}

/// What a pair does while a node lags.
#[derive(Clone, Copy)]
enum LagPlan {
    /// It reads at weak levels, which must still see the connection's own writes.
    WeakReads,
    /// It reads at ALL, and the next commands must not overtake that read.
    SlowReads,
}

/// The part of a pair in the audit of weak reads.
#[derive(Clone, Copy)]
struct LagRole {
    /// The node of the first connection.
    reader: u32,
    plan: LagPlan,
}

/// The two connections of one key.
struct Pair {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    random: Random,
    key: String,
    model: Model,
    sessions: [Session; 2],
    skew_ms: i64,
    reply_timeout: Duration,
    /// The error codes that nothing can explain.
    unexplained: &'static [&'static str],
    /// The node of the first connection, while a node lags.
    reader: Option<u32>,
    /// Whether a CLIENT DEADLINE is in force, so that any command may time out.
    has_deadline: bool,
    /// A line for each command so far, with its reply.
    transcript: Vec<String>,
}

fn now_ms() -> i64 {
    (wall_us() / 1_000).cast_signed()
}

impl Oracle {
    /// Starts the workload's tasks for the load.
    pub(super) fn start_differential(&mut self) -> Vec<JoinHandle<Result<(), Violation>>> {
        let mut tasks = Vec::new();
        for _ in 0..KEYS_UNDER_LOAD {
            let delay = self.eventful_time();
            let (pair, plan) = self.pair(&[], None);
            tasks.push(spawn(async move {
                sleep(delay).await;
                pair.run(plan, Phase::Load).await.map(drop)
            }));
        }
        tasks
    }

    /// Runs the workload in the healed cluster, where no command may fail with an `unexplained` code.
    pub(super) async fn audit_differential(
        &mut self,
        unexplained: &'static [&'static str],
    ) -> Result<(), Violation> {
        let mut tasks = Vec::new();
        for _ in 0..KEYS_WHEN_HEALED {
            let (pair, plan) = self.pair(unexplained, None);
            tasks.push(spawn(pair.run(plan, Phase::Audit)));
        }

        let mut is_complete = true;
        for task in tasks {
            is_complete &= task.await.expect("a client does not panic")?;
        }
        if is_complete {
            self.recorder.session_event(SessionEvent::AllPlansCompleted);
        }
        Ok(())
    }

    /// Runs weak reads while a node gets its messages late, except those of one peer. Otherwise a replica is hardly ever
    /// behind when a reply arrives.
    pub(super) async fn audit_weak_reads(&mut self) -> Result<(), Violation> {
        // With fewer than three replicas, every majority includes the lagging one.
        let mut nodes = self.cluster.nodes();
        if !self.cluster.ring_stays() || nodes.len().min(self.setup.replication) < 3 {
            return Ok(());
        }

        // The laggard receives the messages of the peer on time, and those of the remaining, distant nodes late.
        let has_non_replicas = nodes.len() > self.setup.replication;
        let laggard = nodes.swap_remove(self.session_random.random_range(0..nodes.len()));
        let peer = nodes.swap_remove(self.session_random.random_range(0..nodes.len()));
        let distant = nodes[0];
        for node in nodes {
            self.cluster
                .network
                .change(machine(node), machine(laggard), |link| link.latency_us = (LAG_US, LAG_US));
        }

        // The weak reads must reach the laggard. A replica reads its own copy first, so the peer sends it only the reads
        // of keys that it does not own, and needs more keys. If the peer owns all keys, the laggard itself reads.
        let reader = if has_non_replicas { peer } else { laggard };
        let keys = if has_non_replicas { 4 * KEYS_WHILE_LAGGING } else { KEYS_WHILE_LAGGING };
        let mut roles = vec![LagRole { reader, plan: LagPlan::WeakReads }; keys];
        for reader in [laggard, peer, distant, distant] {
            roles.push(LagRole { reader, plan: LagPlan::SlowReads });
        }

        let mut tasks = Vec::new();
        for role in roles {
            let (pair, plan) = self.pair(&[], Some(role));
            tasks.push(spawn(pair.run(plan, Phase::Audit)));
        }
        for task in tasks {
            task.await.expect("a client does not panic")?;
        }

        // Healing is complete once the delayed messages have arrived.
        self.cluster.network.heal();
        sleep(Duration::from_micros(LAG_US)).await;
        self.recorder.session_event(SessionEvent::LaggingReplica);
        Ok(())
    }

    /// Creates the connections of a new key, and their plan.
    fn pair(
        &mut self,
        unexplained: &'static [&'static str],
        lag_role: Option<LagRole>,
    ) -> (Pair, Vec<Action>) {
        let nodes = self.setup.nodes as usize;
        let settings = Settings {
            default_levels: self.default_levels(),
            max_value: self.setup.config.limits.value,
            replicas: self.cluster.ring_stays().then_some(self.setup.replication.min(nodes)),
            is_single_node: self.cluster.ring_stays() && nodes == 1,
        };

        let seed = self.session_random.random_range(0..u64::MAX);
        let mut random = Random::new(seed, "differential");
        let own_slot = random.random_range(0..u32::from(RING_SIZE)) as u16;
        let is_shared = self.setup.tuning.shared_slot && lag_role.is_none();
        let slot = if is_shared { self.crowded_slot } else { own_slot };
        self.used_slots.insert(slot);
        // The top 24 bits of the seed distinguish the keys of one slot.
        let key = in_slot(slot, &format!("~d{:x}", seed >> 40));

        let generator = Generator::new(&mut random, &key, settings, now_ms(), self.skew_ms);
        let plan = match lag_role.map(|role| role.plan) {
            Some(LagPlan::WeakReads) => generator.weak_reads(),
            Some(LagPlan::SlowReads) => generator.slow_reads(),
            None => generator.plan(PARTS_PER_KEY),
        };

        let pair = Pair {
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            random,
            model: Model::new(&key, settings),
            key,
            // The node is a placeholder until the plan connects.
            sessions: [0, 1].map(|number| Session::new(number, 1, settings.default_levels)),
            skew_ms: self.skew_ms.cast_signed(),
            reply_timeout: REPLY_TIMEOUT + self.load.unwrap_or_default(),
            unexplained,
            reader: lag_role.map(|role| role.reader),
            has_deadline: false,
            transcript: Vec::new(),
        };
        (pair, plan)
    }
}

impl Pair {
    /// Follows a plan. Returns whether the model could follow it to the end.
    async fn run(mut self, plan: Vec<Action>, phase: Phase) -> Result<bool, Violation> {
        for action in plan {
            if phase == Phase::Load && self.recorder.is_load_over.load(Ordering::Relaxed) {
                return Ok(false);
            }

            match action {
                Action::Pause(duration) => sleep(duration).await,
                Action::Connect { turn } => self.connect(turn).await,
                Action::Pipeline { turn, steps } => {
                    self.model.turn = turn;
                    let is_decidable = self.exchange(&steps).await? && self.settle().await?;
                    if !is_decidable {
                        self.recorder.session_event(SessionEvent::KeyAbandoned);
                        return Ok(false);
                    }

                    // The durability check will look for this value on a majority of disks.
                    if let Some(value) = self.model.lasting_value() {
                        self.recorder.exposed(&self.key, value, Level::Quorum);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Opens a connection to a random node, unless it is the reader's, whose node is fixed.
    async fn connect(&mut self, turn: usize) {
        let nodes = self.cluster.nodes();
        let session = &mut self.sessions[turn];
        if turn == 0
            && let Some(node) = self.reader
        {
            session.node = node;
        } else if !nodes.is_empty() {
            session.node = pick(&nodes, &mut self.random);
        }

        session.open().await;
        self.model.turn = turn;
        self.model.reset();
    }

    /// Settles unknown outcomes as the manual advises. Returns whether none is left.
    async fn settle(&mut self) -> Result<bool, Violation> {
        for _ in 0..SETTLE_ATTEMPTS {
            // A block would only queue the GETEX.
            if self.model.is_settled() || self.model.is_in_block() {
                break;
            }
            let is_decidable = self.exchange(&[Step::ok(&["GETEX", &self.key])]).await?;
            if !is_decidable {
                return Ok(false);
            }
        }
        Ok(self.model.is_settled())
    }

    /// Sends a pipeline, and checks its replies. Returns whether the model can go on.
    async fn exchange(&mut self, steps: &[Step]) -> Result<bool, Violation> {
        let turn = self.model.turn;
        let sent_ms = now_ms();
        self.sessions[turn].send(steps, &mut self.random).await;

        let mut is_decidable = true;
        for step in steps {
            // CLIENT REPLY SKIP has no reply, and no effect on the model.
            if step.is_silent && step.words[0] == "CLIENT" {
                continue;
            }
            let Some(reply) = self.receive(turn, step).await? else { return Ok(false) };

            // The remaining replies are read in any case, so that no command outlives the workload.
            if is_decidable {
                is_decidable = self.check(step, &reply, sent_ms)?;
            }
        }
        Ok(is_decidable)
    }

    /// Reads the reply to a step. Returns `None` if the connection has closed.
    async fn receive(&mut self, turn: usize, step: &Step) -> Result<Option<Reply>, Violation> {
        // Without a reply the outcome is unknown, as after a timeout.
        if step.is_silent {
            return Ok(Some(Reply::Error("TIMEOUT (stands for a skipped reply)".into())));
        }

        let received = self.sessions[turn].receive(self.reply_timeout).await;
        received.map_err(|problem| self.violation(P15, &format!("{}: {problem}", step.describe())))
    }

    /// Checks one reply. Returns whether the model can go on.
    fn check(&mut self, step: &Step, reply: &Reply, sent_ms: i64) -> Result<bool, Violation> {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        let Session { number, node, .. } = self.sessions[self.model.turn];
        let line = format!("#{number} -> n{node}: {:?} {reply:?}", words.join(" "));
        self.recorder.log(format!("differential {} {line}", self.key));
        self.transcript.push(line);

        match words[..] {
            ["CLIENT", "DEADLINE", ms] => self.has_deadline = ms != "0",
            ["RESET"] => self.has_deadline = false,
            _ => {}
        }

        // An expiry excuses a failure, because a script is retried for as long as two clocks disagree on it.
        let may_fail = self.has_deadline || step.is_silent || self.model.may_expire();
        let is_failure = Outcome::of(reply) != Outcome::Answered;
        let is_unexplained = code(reply).is_some_and(|code| self.unexplained.contains(&code));
        if is_failure && is_unexplained && !may_fail {
            return Err(self.violation(P15, "nothing has failed"));
        }

        // The coverage events depend on the model's state before the command.
        let event = self.event(&words, reply);
        let was_settled = self.model.is_settled();

        // Any node's clock was within these bounds during the command. The extra millisecond covers rounding.
        let now = Time { min: sent_ms - self.skew_ms, max: now_ms() + self.skew_ms + 1 };
        match self.model.apply(&words, reply, now) {
            Ok(()) => {}
            Err(Stop::Undecidable) => return Ok(false),
            Err(Stop::Mismatch(expected)) => {
                return Err(self.violation("P19", &format!("the last must be one of {expected:?}")));
            }
        }

        let checks = if is_failure { 0 } else { 1 };
        Guarantee::ConditionalWrites.count_checks(checks);
        if let Some(event) = event {
            self.recorder.session_event(event);
        }
        if !was_settled && self.model.is_settled() {
            self.recorder.session_event(SessionEvent::Settled);
        }
        Ok(true)
    }

    /// Returns the coverage event of a reply, if it has one.
    fn event(&self, words: &[&str], reply: &Reply) -> Option<SessionEvent> {
        let runs_on_key = !self.model.is_in_block() && words.contains(&self.key.as_str());

        Some(match (words[0], Outcome::of(reply), reply) {
            ("EVAL", Outcome::Unknown, _) if self.has_deadline => SessionEvent::ScriptTimedOut,
            (_, Outcome::Unknown, _) => SessionEvent::Unknown,
            (_, Outcome::NotApplied, _) => SessionEvent::NotApplied,

            ("EXEC", _, Reply::Null(_)) if self.model.may_expire() => {
                SessionEvent::WatchedKeyExpired
            }
            ("EXEC", _, Reply::Null(_)) => SessionEvent::Conflict,
            ("EXEC", _, Reply::Array(_)) if self.model.is_watching() => SessionEvent::WatchHeld,
            ("EXEC", ..) if code(reply) == Some("EXECABORT") => SessionEvent::Aborted,

            _ if !runs_on_key => return None,
            ("EVAL" | "EVAL_RO", _, Reply::Error(_)) => SessionEvent::ScriptFailed,
            _ => SessionEvent::Answered,
        })
    }

    /// Builds a violation, and adds the last commands to the story.
    fn violation(&self, property: &'static str, problem: &str) -> Violation {
        let shown = &self.transcript[self.transcript.len().saturating_sub(SHOWN_COMMANDS)..];
        for line in shown {
            self.recorder.narrate("client", line.clone());
        }

        let last = shown.last().map_or("", String::as_str);
        Violation::new(
            property,
            format!("wrong reply: the commands on {:?} end with {last}; {problem}", self.key),
        )
    }
}
