//! Contenders: concurrent clients that share a counter and a lock, through every kind of conditional command. P19 checks
//! their history.
//!
//! A call is one operation in that history, and may take several commands. The load is the part of a run before its
//! faults heal.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use madsim::{task::spawn, time::sleep};
use sim_engine::{Random, Violation, low_level::swarm::pick};

use super::{
    KEY_MARK, REPLY_TIMEOUT,
    errors::{code, is_indeterminate, is_transient},
    session::{Levels, Session},
    step::Step,
};
use crate::{
    properties::consistency::{
        conditional::{self, Call},
        key_spec::Response,
    },
    scenario::{Scenario, conditional::Op},
    servers::{
        client::{P15, reply_parser::Reply},
        cluster::Cluster,
        eligibility::may_lose_writes,
        recorder::Recorder,
    },
};

const CLIENTS: u64 = 3;
const CALLS_PER_CLIENT: u64 = 16;
/// A script that reads its key, increments it, and returns the sum.
const SCRIPT: &str = "EXISTS KEY\nINCR KEY";

/// The history of each key.
#[derive(Default)]
struct Calls {
    counter: Vec<Call>,
    lock: Vec<Call>,
}

/// One of the clients. It makes each call on a new connection.
struct Contender {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    random: Random,
    session: Session,
    calls: Arc<Mutex<Calls>>,
    /// The duration of the load.
    load: Duration,
}

/// Returns the keys of the counter and the lock.
fn keys() -> [String; 2] {
    ["counter", "lock"].map(|name| format!("{{shared{KEY_MARK}{name}"))
}

/// Runs the contenders until the load ends, if the scenario has an oracle and its settings promise P19.
pub fn contend(
    scenario: &Scenario,
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
) -> impl Future<Output = Result<(), Violation>> + use<> {
    let setup = &scenario.cluster;
    let takes_part = setup.tuning.oracle
        && setup.config.allows_conditional_writes()
        && !may_lose_writes(scenario);

    let calls = Arc::new(Mutex::new(Calls::default()));
    let mut seeds = Random::new(scenario.seed, "contenders");
    let clients = if takes_part { CLIENTS } else { 0 };
    let mut tasks = Vec::new();
    for _ in 0..clients {
        let contender = Contender {
            cluster: cluster.clone(),
            recorder: recorder.clone(),
            random: Random::new(seeds.random_range(0..u64::MAX), "contender"),
            // This placeholder is replaced before each call.
            session: Session::new(0, 1, Levels::QUORUM),
            calls: calls.clone(),
            load: Duration::from_millis(scenario.heal_at_ms),
        };
        tasks.push(spawn(contender.run()));
    }

    async move {
        for task in tasks {
            task.await.expect("a contender does not panic")?;
        }

        let calls = calls.lock().expect("no contender panics");
        let [counter, lock] = keys();
        conditional::check(&counter, &calls.counter)?;
        conditional::check(&lock, &calls.lock)
    }
}

impl Contender {
    async fn run(mut self) -> Result<(), Violation> {
        // A client spreads its calls over the load, or makes them in a burst.
        let spread_us = self.load.as_micros() as u64 / CALLS_PER_CLIENT;
        let max_pause_us = pick(&[spread_us, spread_us / 20], &mut self.random);

        for _ in 0..CALLS_PER_CLIENT {
            let pause_us = self.random.random_range(0..=max_pause_us);
            sleep(Duration::from_micros(pause_us)).await;
            if self.recorder.is_load_over.load(Ordering::Relaxed) {
                break;
            }

            let nodes = self.cluster.nodes();
            let node = if nodes.is_empty() { 1 } else { pick(&nodes, &mut self.random) };
            self.session = Session::new(0, node, Levels::QUORUM);
            self.session.open().await;

            let select_levels = ["CONSISTENCY", "READ", "QUORUM", "WRITE", "QUORUM"];
            let is_connected = self.exchange(&[&select_levels]).await?.is_some();
            if is_connected {
                self.call().await?;
            }
        }
        Ok(())
    }

    /// Makes one call, and adds it to the history unless it certainly had no effect.
    async fn call(&mut self) -> Result<(), Violation> {
        let [counter, lock] = keys();
        let invoked_us = self.recorder.at_us();
        let holder = self.random.random_range(1..i64::MAX);

        let (op, reply) = match self.random.random_range(0..10_u32) {
            0 => (Op::Get, self.exchange(&[&["GET", &counter]]).await?),
            1 => (Op::Increment, self.increment_and_read(&counter).await?),
            2 => (Op::Increment, self.increment_in_block(&counter).await?),
            3 | 4 => (Op::Increment, self.exchange(&[&["EVAL", SCRIPT, "1", &counter]]).await?),
            // This call records itself, because it begins only after its read.
            5 => return self.watched_increment(&counter).await,
            6 | 7 => {
                let acquire = ["SET", &lock, &holder.to_string(), "NX"];
                (Op::SetIfAbsent(holder), self.exchange(&[&acquire]).await?)
            }
            _ => (Op::Delete, self.exchange(&[&["DEL", &lock]]).await?),
        };

        match reply.as_ref().map(last_element) {
            // After a closed connection or an indeterminate error, the call may have taken effect.
            None => self.record(op, invoked_us, None),
            Some(error) if is_indeterminate(error) => self.record(op, invoked_us, None),
            // These errors promise that nothing was applied.
            Some(error) if is_transient(error) || code(error) == Some("EXECABORT") => {}
            Some(reply) => self.record(op, invoked_us, Some(response_to(op, reply)?)),
        }
        Ok(())
    }

    /// Adds one in two steps, whose intermediate sum no other client may see.
    async fn increment_in_block(&mut self, key: &str) -> Result<Option<Reply>, Violation> {
        self.exchange(&[&["MULTI"], &["INCRBY", key, "3"], &["DECRBY", key, "2"], &["EXEC"]]).await
    }

    /// Pipelines INCR and GET, and returns the first reply.
    async fn increment_and_read(&mut self, key: &str) -> Result<Option<Reply>, Violation> {
        let replies = self.pipeline(&[&["INCR", key], &["GET", key]]).await?;

        // The counter only grows, so the read must find at least the sum.
        if let [Reply::Integer(sum), read @ (Reply::Bulk(_) | Reply::Null(_))] = &replies[..]
            && number(read).is_none_or(|value| value < *sum)
        {
            let message = format!(
                "stale read: GET returned {read:?} after INCR on its connection returned {sum}"
            );
            return Err(Violation::new(P15, message));
        }
        Ok(replies.into_iter().next())
    }

    /// Increments with WATCH, GET and a transaction that sets the sum.
    async fn watched_increment(&mut self, key: &str) -> Result<(), Violation> {
        let replies = self.pipeline(&[&["WATCH", key], &["GET", key]]).await?;

        // Without the watch or the value, the client does not write.
        let [Reply::Simple(_), read] = &replies[..] else { return Ok(()) };
        if code(read).is_some() {
            return Ok(());
        }

        let sum = number(read).unwrap_or(0) + 1;
        let invoked_us = self.recorder.at_us();

        match self.exchange(&[&["MULTI"], &["SET", key, &sum.to_string()], &["EXEC"]]).await? {
            Some(Reply::Array(_)) => {
                self.record(Op::Increment, invoked_us, Some(Response::Value(Some(sum))))
            }
            // A conflict or a refusal has no effect.
            Some(reply) if !is_indeterminate(&reply) => {}
            Some(_) | None => self.record(Op::Increment, invoked_us, None),
        }
        Ok(())
    }

    /// Adds a call to the history of its key. Without a response, its outcome is unknown.
    fn record(&self, op: Op, invoked_us: u64, response: Option<Response>) {
        let mut calls = self.calls.lock().expect("no contender panics");
        let index = calls.counter.len() + calls.lock.len();

        // Starts get even times and ends odd ones. So a call that ends in the microsecond in which another begins counts as
        // concurrent with it.
        let completion = response.map(|response| (2 * self.recorder.at_us() + 1, response));
        let call = Call { index, op, invoked: 2 * invoked_us, completion };
        match op {
            Op::Get | Op::Increment => calls.counter.push(call),
            _ => calls.lock.push(call),
        }

        let node = self.session.node;
        let sent_ms = invoked_us / 1_000;
        let line = format!("op {index}, sent to n{node} at {sent_ms} ms: {op:?} -> {response:?}");
        self.recorder.narrate("client", line);
    }

    /// Sends commands, and returns the reply to the last one, unless the connection closes first.
    async fn exchange(&mut self, commands: &[&[&str]]) -> Result<Option<Reply>, Violation> {
        Ok(self.pipeline(commands).await?.into_iter().nth(commands.len() - 1))
    }

    /// Sends commands together, and returns the replies that arrive before the connection closes.
    async fn pipeline(&mut self, commands: &[&[&str]]) -> Result<Vec<Reply>, Violation> {
        // Only the words of these steps are used. The caller checks the replies.
        let steps: Vec<Step> = commands.iter().map(|words| Step::ok(words)).collect();
        self.session.send(&steps, &mut self.random).await;

        let mut replies = Vec::new();
        for words in commands {
            let reply = self.session.receive(REPLY_TIMEOUT + self.load).await;
            let reply = reply.map_err(|problem| {
                Violation::new(P15, format!("wrong reply to {words:?}: {problem}"))
            })?;

            self.recorder.log(format!("contender -> n{}: {words:?} {reply:?}", self.session.node));
            replies.extend(reply);
        }
        Ok(replies)
    }
}

/// Interprets a reply that is not a transient error.
fn response_to(op: Op, reply: &Reply) -> Result<Response, Violation> {
    let is_success = code(reply).is_none();
    match (op, reply) {
        (Op::Get | Op::Increment, _) if is_success => Ok(Response::Value(number(reply))),
        (Op::Delete, Reply::Integer(count)) => Ok(Response::Applied(*count == 1)),
        (Op::SetIfAbsent(_), Reply::Null(_)) => Ok(Response::Applied(false)),
        (Op::SetIfAbsent(_), _) if is_success => Ok(Response::Applied(true)),
        _ => Err(Violation::new("P19", format!("wrong reply: {op:?} got {reply:?}"))),
    }
}

/// Returns the reply to the last command of a transaction, or any other reply itself.
fn last_element(reply: &Reply) -> &Reply {
    let Reply::Array(all) = reply else { return reply };
    all.last().unwrap_or(reply)
}

/// Returns the integer in a reply, which GET sends as a string.
fn number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        Reply::Bulk(text) => text.parse().ok(),
        Reply::Simple(_) | Reply::Error(_) | Reply::Null(_) | Reply::Array(_) => None,
    }
}
