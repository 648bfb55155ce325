//! Appenders: a burst of clients that append unique tokens to one key, by commands, transactions and scripts.
//!
//! The final value lists the appends in their order. So the check needs no search, however many outcomes are unknown,
//! and it finds an append whose error promised that nothing was applied.
//!
//! A *token* is one letter. Each reply makes a [`Claim`] about the final value, which the audit checks. A simulated
//! script has one command on each line, in which `KEY` and `ARG` stand for its key and its argument.

use std::{sync::Arc, time::Duration};

use kv::core::quorum::Level;
use madsim::{
    task::{JoinHandle, spawn},
    time::sleep,
};
use sim_engine::{Random, Violation, low_level::swarm::pick};

use super::{
    Oracle, REPLY_TIMEOUT,
    claims::{Claim, Claims},
    coverage::SessionEvent,
    errors::{Outcome, code},
    session::{Levels, Session},
    step::{Expect, Step},
};
use crate::{
    properties::catalog::Guarantee,
    servers::{
        client::{P15, reply_parser::Reply},
        recorder::Recorder,
    },
};

const KEY: &str = "{shared}~log";
/// The tokens of each client.
const TOKENS: [&str; 6] = ["abcd", "efgh", "ijkl", "mnop", "qrst", "uvwx"];

/// Describes how the final value contradicts the claims, if it does.
fn contradiction(claims: &[Claim], value: &str) -> Option<String> {
    if let Some(token) = value.chars().find(|token| value.matches(*token).count() > 1) {
        return Some(format!("doubled append: {value:?} has {token:?} twice"));
    }

    let broken = claims.iter().find(|claim| !holds(claim, value))?;
    Some(format!("wrong append: a reply claimed {broken:?}, but the final value is {value:?}"))
}

/// Returns whether the final value confirms a claim.
fn holds(claim: &Claim, value: &str) -> bool {
    match claim {
        Claim::Appended(token, length) => value.find(*token).is_some_and(|at| at + 1 == *length),
        Claim::Refused(token) => !value.contains(*token),
        Claim::Prefix(prefix) => value.starts_with(prefix),
    }
}

/// Returns the value in the reply to a read, or `None` if it failed.
fn value_of(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Bulk(value) => Some(value),
        Reply::Null(_) => Some(""),
        _ => None,
    }
}

/// One client, with its own connection.
struct Appender {
    recorder: Arc<Recorder>,
    random: Random,
    session: Session,
    /// Shared by all appenders.
    claims: Claims,
    reply_timeout: Duration,
    /// The share of calls that are scripts. The scripts that wait at one node are committed together.
    script_share: f64,
}

impl Oracle {
    /// Starts the appenders, on at most three nodes.
    pub(super) fn start_appenders(&mut self) -> Vec<JoinHandle<Result<(), Violation>>> {
        let delay = self.eventful_time();
        let random = &mut self.session_random;
        let nodes: [u32; 3] = std::array::from_fn(|_| random.random_range(1..=self.setup.nodes));
        let script_share = pick(&[0.2, 0.5, 0.9], random);

        let mut tasks = Vec::new();
        for tokens in TOKENS {
            let levels = Levels::draw(&Level::EVERY, random);
            let appender = Appender {
                recorder: self.recorder.clone(),
                random: Random::new(random.random_range(0..u64::MAX), "appender"),
                session: Session::new(0, pick(&nodes, random), levels),
                claims: self.claims.clone(),
                reply_timeout: REPLY_TIMEOUT + self.load.unwrap_or_default(),
                script_share,
            };
            tasks.push(spawn(appender.run(delay, tokens)));
        }
        tasks
    }

    /// Compares the appenders' replies with the value in the healed cluster.
    pub(super) async fn audit_appenders(&mut self) -> Result<(), Violation> {
        self.connect(Levels::QUORUM).await?;
        let reply = self.retry(Step::new(&["GET", KEY], Expect::Success)).await?;

        let claims = self.claims.with(std::mem::take);
        Guarantee::ConditionalWrites.count_checks(claims.len());
        let value = value_of(&reply).unwrap_or_default();
        match contradiction(&claims, value) {
            Some(problem) => Err(Violation::new("P19", problem)),
            None => Ok(()),
        }
    }
}

impl Appender {
    /// Makes one attempt for each token, until the connection closes.
    async fn run(mut self, delay: Duration, tokens: &str) -> Result<(), Violation> {
        sleep(delay).await;
        self.session.open().await;
        self.exchange(&[self.session.select_levels()]).await?;

        for token in tokens.chars() {
            if self.session.stream.is_none() {
                break;
            }
            if self.random.random_bool(self.script_share) {
                self.append_by_script(token).await?;
            } else {
                self.append_by_command(token).await?;
            }
        }
        Ok(())
    }

    /// Runs a random script. Most append the token, but some only read or are built to fail.
    async fn append_by_script(&mut self, token: char) -> Result<(), Violation> {
        let eval = |source| Step::ok(&["EVAL", source, "1", KEY, &token.to_string()]);
        // A deadline of "0" turns the deadline off again.
        let deadline = |ms| Step::ok(&["CLIENT", "DEADLINE", ms]);

        match self.random.random_range(0..8_u32) {
            0 => self.read(&[Step::ok(&["EVAL_RO", "GET KEY", "1", KEY])]).await.map(drop),
            // The value is not a number, so the script fails after its write.
            1 => {
                self.claim(Claim::Refused(token));
                self.exchange(&[eval("APPEND KEY ARG\nINCR KEY")]).await.map(drop)
            }
            // A short deadline may leave the outcome unknown.
            2 => {
                let ms = pick(&["2", "10", "40"], &mut self.random);
                self.append(token, &[deadline(ms), eval("APPEND KEY ARG")], None).await?;
                self.exchange(&[deadline("0")]).await.map(drop)
            }
            // The deadline passes while the script runs, or earlier, so the commit has not started.
            3 => {
                self.claim(Claim::Refused(token));
                let slow = eval("APPEND KEY ARG\nSLEEP 100");
                self.exchange(&[deadline("90"), slow, deadline("0")]).await.map(drop)
            }
            _ => self.append(token, &[eval("APPEND KEY ARG")], None).await,
        }
    }

    /// Appends the token with APPEND, alone or in a transaction, or with a compare-and-set.
    async fn append_by_command(&mut self, token: char) -> Result<(), Violation> {
        let append = Step::ok(&["APPEND", KEY, &token.to_string()]);
        let block = |step| [Step::ok(&["MULTI"]), step, Step::ok(&["EXEC"])];

        match self.random.random_range(0..6_u32) {
            0 => self.append(token, &[append], None).await,
            1 => self.append(token, &block(append), None).await,
            // A compare-and-set with IFEQ.
            2 => {
                let Some(old) = self.read(&[Step::ok(&["GETEX", KEY])]).await? else {
                    return Ok(());
                };
                let new = format!("{old}{token}");
                let set = Step::ok(&["SET", KEY, &new, "IFEQ", &old]);
                self.append(token, &[set], Some(new.len())).await
            }
            // A compare-and-set with WATCH.
            _ => {
                let watch = [Step::ok(&["WATCH", KEY]), Step::ok(&["GET", KEY])];
                let Some(old) = self.read(&watch).await? else {
                    return self.exchange(&[Step::ok(&["UNWATCH"])]).await.map(drop);
                };
                let new = format!("{old}{token}");
                self.append(token, &block(Step::ok(&["SET", KEY, &new])), Some(new.len())).await
            }
        }
    }

    /// Sends commands of which the last reads the value. Returns it if none fails.
    async fn read(&mut self, steps: &[Step]) -> Result<Option<String>, Violation> {
        let known_length = self.claims.length();
        let replies = self.exchange(steps).await?;
        if replies.iter().any(|reply| code(reply).is_some()) {
            return Ok(None);
        }
        let Some(value) = replies.last().and_then(value_of) else { return Ok(None) };

        // The value only grows, so it is at least as long as any earlier reply has shown.
        if value.len() < known_length {
            let message =
                format!("stale read: {KEY:?} is {value:?}, after it had {known_length} tokens");
            return Err(Violation::new("P19", message));
        }

        self.claim(Claim::Prefix(value.into()));
        Ok(Some(value.into()))
    }

    /// Sends commands of which the last appends a token. A compare-and-set passes the length of its new value.
    async fn append(
        &mut self,
        token: char,
        steps: &[Step],
        new_length: Option<usize>,
    ) -> Result<(), Violation> {
        let known_length = self.claims.length();
        let replies = self.exchange(steps).await?;
        let reply = match replies.last() {
            // EXEC wraps the reply of the block's only command.
            Some(Reply::Array(all)) if all.len() == 1 => &all[0],
            Some(reply) if Outcome::of(reply) != Outcome::Unknown => reply,
            // An unknown outcome claims nothing.
            _ => return Ok(()),
        };

        // An append must make the value longer than any earlier reply has shown.
        let claim = match (reply, new_length) {
            // APPEND replies with the new length.
            (Reply::Integer(length), None) if *length as usize > known_length => {
                Claim::Appended(token, *length as usize)
            }
            // A compare-and-set replies OK, or null after a conflict.
            (Reply::Simple(_), Some(length)) if length > known_length => {
                Claim::Appended(token, length)
            }
            (Reply::Null(_), Some(_)) => Claim::Refused(token),
            // An error promised that nothing was applied. In a transaction, it may precede the last reply.
            _ if replies.iter().any(|it| Outcome::of(it) == Outcome::NotApplied) => {
                Claim::Refused(token)
            }
            _ => {
                let message = format!(
                    "wrong append: {token:?} got {reply:?}, after {KEY:?} had {known_length} tokens"
                );
                return Err(Violation::new("P19", message));
            }
        };
        self.claim(claim);
        Ok(())
    }

    /// Records a claim for the audit, and counts it for coverage.
    fn claim(&self, claim: Claim) {
        match claim {
            Claim::Appended(..) => self.recorder.session_event(SessionEvent::Appended),
            Claim::Refused(_) => self.recorder.session_event(SessionEvent::AppendRefused),
            Claim::Prefix(_) => {}
        }

        self.claims.with(|claims| claims.push(claim));
    }

    /// Sends commands. Returns all their replies, or none if the connection closes.
    async fn exchange(&mut self, steps: &[Step]) -> Result<Vec<Reply>, Violation> {
        self.session.send(steps, &mut self.random).await;

        let mut replies = Vec::new();
        for step in steps {
            let command = step.describe();
            let reply = self.session.receive(self.reply_timeout).await;
            let reply = reply.map_err(|problem| {
                Violation::new(P15, format!("wrong reply to {command}: {problem}"))
            })?;

            self.recorder.log(format!("appender -> n{}: {command} {reply:?}", self.session.node));
            let Some(reply) = reply else { return Ok(Vec::new()) };
            replies.push(reply);
        }
        Ok(replies)
    }
}
