//! Contenders: concurrent clients that share a counter and a lock, through every kind of conditional command. P19 judges
//! their history.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use harness::{Random, Violation, low_level::swarm::pick};
use kv::core::quorum::Level;
use madsim::{task::spawn, time::sleep};

use super::{
    KEY_MARK, REPLY_TIMEOUT,
    errors::{INDETERMINATE_CODES, code, is_transient},
    session::Session,
    step::Step,
};
use crate::{
    properties::consistency::{
        conditional::{self, Call},
        key_spec::Response,
    },
    scenario::{TunedScenario, conditional::Op},
    servers::{
        client::{P15, reply_parser::Reply},
        cluster::Cluster,
        eligibility::may_lose_writes,
        recorder::Recorder,
    },
};

const CLIENTS: u64 = 3;
const CALLS_PER_CLIENT: u64 = 16;
const SCRIPT: &str = "EXISTS KEY\nINCR KEY";

/// The calls on the counter, and those on the lock.
type Calls = Arc<Mutex<[Vec<Call>; 2]>>;

struct Contender {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    random: Random,
    session: Session,
    calls: Calls,
    load: Duration,
}

fn keys() -> [String; 2] {
    ["counter", "lock"].map(|name| format!("{{shared{KEY_MARK}{name}"))
}

/// Runs the contenders until the load ends, if the scenario has an oracle and its settings promise P19.
pub fn contend(
    scenario: &TunedScenario,
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
) -> impl Future<Output = Result<(), Violation>> + use<> {
    let setup = &scenario.cluster;
    let takes_part = setup.tuning.oracle
        && setup.config.allows_conditional_writes()
        && !may_lose_writes(scenario);
    let calls = Calls::default();
    let mut seeds = Random::new(scenario.seed, "contenders");
    let start = |_| {
        let cluster = cluster.clone();
        let recorder = recorder.clone();
        let calls = calls.clone();
        let random = Random::new(seeds.random_range(0..u64::MAX), "contender");
        let load = Duration::from_millis(scenario.heal_at_ms);
        spawn(
            Contender {
                cluster,
                recorder,
                random,
                session: Session::new(0, 1, LEVELS),
                calls,
                load,
            }
            .run(),
        )
    };
    let tasks: Vec<_> = (0..CLIENTS).filter(|_| takes_part).map(start).collect();
    async move {
        for task in tasks {
            task.await.expect("a contender does not panic")?;
        }
        let calls = calls.lock().expect("no contender panics");
        keys().iter().zip(&*calls).try_for_each(|(key, calls)| conditional::check(key, calls))
    }
}

const LEVELS: (Level, Level) = (Level::Quorum, Level::Quorum);

impl Contender {
    async fn run(mut self) -> Result<(), Violation> {
        let mean_us = self.load.as_micros() as u64 / CALLS_PER_CLIENT;
        let mean_us = pick(&[mean_us, mean_us / 20], &mut self.random);
        for _ in 0..CALLS_PER_CLIENT {
            sleep(Duration::from_micros(self.random.random_range(0..=mean_us))).await;
            if self.recorder.is_load_over.load(Ordering::Relaxed) {
                break;
            }
            let nodes = self.cluster.nodes();
            self.session = Session::new(
                0,
                if nodes.is_empty() { 1 } else { pick(&nodes, &mut self.random) },
                LEVELS,
            );
            self.session.open().await;
            if self
                .exchange(&[&["CONSISTENCY", "READ", "QUORUM", "WRITE", "QUORUM"]])
                .await?
                .is_some()
            {
                self.call().await?;
            }
        }
        Ok(())
    }

    /// Makes one call, and adds it to the history unless it certainly had no effect.
    async fn call(&mut self) -> Result<(), Violation> {
        let [counter, lock] = keys();
        let invoked = self.recorder.at_us();
        let holder = self.random.random_range(1..i64::MAX);
        let (op, reply) = match self.random.random_range(0..10_u32) {
            0 => (Op::Get, self.exchange(&[&["GET", &counter]]).await?),
            1 => (Op::Increment, self.increment_and_read(&counter).await?),
            2 => (
                Op::Increment,
                self.exchange(&[
                    &["MULTI"],
                    &["INCRBY", &counter, "3"],
                    &["DECRBY", &counter, "2"],
                    &["EXEC"],
                ])
                .await?,
            ),
            3 | 4 => (Op::Increment, self.exchange(&[&["EVAL", SCRIPT, "1", &counter]]).await?),
            5 => return self.watched_increment(&counter).await,
            6 | 7 => (
                Op::SetIfAbsent(holder),
                self.exchange(&[&["SET", &lock, &holder.to_string(), "NX"]]).await?,
            ),
            _ => (Op::Delete, self.exchange(&[&["DEL", &lock]]).await?),
        };
        let response = match (op, reply.as_ref().map(last_element)) {
            (_, None) => None,
            (_, Some(error))
                if code(error).is_some_and(|code| INDETERMINATE_CODES.contains(&code)) =>
            {
                None
            }
            (_, Some(error)) if is_transient(error) || code(error) == Some("EXECABORT") => {
                return Ok(());
            }
            (Op::Get | Op::Increment, Some(reply)) if code(reply).is_none() => {
                Some(Response::Value(number(reply)))
            }
            (Op::Delete, Some(Reply::Integer(count))) => Some(Response::Applied(*count == 1)),
            (Op::SetIfAbsent(_), Some(reply)) if code(reply).is_none() => {
                Some(Response::Applied(!matches!(reply, Reply::Null(_))))
            }
            (_, Some(other)) => {
                return Err(Violation::new("P19", format!("wrong reply: {op:?} got {other:?}")));
            }
        };
        self.record(op, invoked, response);
        Ok(())
    }

    /// Pipelines INCR and GET, and returns the first reply.
    async fn increment_and_read(&mut self, key: &str) -> Result<Option<Reply>, Violation> {
        let replies = self.pipeline(&[&["INCR", key], &["GET", key]]).await?;
        if let [Reply::Integer(sum), read @ (Reply::Bulk(_) | Reply::Null(_))] = &replies[..]
            && number(read) < Some(*sum)
        {
            return Err(Violation::new(
                P15,
                format!(
                    "stale read: GET returned {read:?} after INCR on its connection returned {sum}"
                ),
            ));
        }
        Ok(replies.into_iter().next())
    }

    /// Increments with WATCH, GET and a transaction that sets the sum.
    async fn watched_increment(&mut self, key: &str) -> Result<(), Violation> {
        let replies = self.pipeline(&[&["WATCH", key], &["GET", key]]).await?;
        let Ok([Reply::Simple(_), read]) = <[Reply; 2]>::try_from(replies) else { return Ok(()) };
        let sum = number(&read).unwrap_or(0) + 1;
        let invoked = self.recorder.at_us();
        if code(&read).is_none() {
            match self.exchange(&[&["MULTI"], &["SET", key, &sum.to_string()], &["EXEC"]]).await? {
                Some(Reply::Array(_)) => {
                    self.record(Op::Increment, invoked, Some(Response::Value(Some(sum))))
                }
                Some(reply)
                    if code(&reply).is_none_or(|code| !INDETERMINATE_CODES.contains(&code)) => {}
                Some(_) | None => self.record(Op::Increment, invoked, None),
            }
        }
        Ok(())
    }

    fn record(&self, op: Op, invoked: u64, response: Option<Response>) {
        let mut calls = self.calls.lock().expect("no contender panics");
        let index = calls.iter().map(Vec::len).sum();
        // A call that ends in the microsecond in which another begins counts as concurrent with it.
        let completion = response.map(|response| (2 * self.recorder.at_us() + 1, response));
        self.recorder.narrate(
            "client",
            format!(
                "op {index}, sent to n{} at {} ms: {op:?} -> {response:?}",
                self.session.node,
                invoked / 1_000
            ),
        );
        calls[usize::from(!matches!(op, Op::Get | Op::Increment))].push(Call {
            index,
            op,
            invoked: 2 * invoked,
            completion,
        });
    }

    /// Sends commands, and returns the reply to the last one, unless the connection closes first.
    async fn exchange(&mut self, commands: &[&[&str]]) -> Result<Option<Reply>, Violation> {
        Ok(self.pipeline(commands).await?.into_iter().nth(commands.len() - 1))
    }

    async fn pipeline(&mut self, commands: &[&[&str]]) -> Result<Vec<Reply>, Violation> {
        self.session
            .send(
                &commands.iter().map(|words| Step::ok(words)).collect::<Vec<_>>(),
                &mut self.random,
            )
            .await;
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

/// Returns the reply to the last command of a transaction, or any other reply itself.
fn last_element(reply: &Reply) -> &Reply {
    let Reply::Array(all) = reply else { return reply };
    all.last().unwrap_or(reply)
}

fn number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Integer(number) => Some(*number),
        Reply::Bulk(text) => text.parse().ok(),
        Reply::Simple(_) | Reply::Error(_) | Reply::Null(_) | Reply::Array(_) => None,
    }
}
