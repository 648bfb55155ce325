//! P25 availability: a healthy cluster serves every kind of command, a failed replica fails no request, and a read waits only
//! for the nearest quorum.
//!
//! A script here is a list of commands, each paired with the start of its expected reply. The cluster is quiet if
//! nothing has happened since it was found healthy. The ballast is the data that fills its memory, and the load is the
//! client that writes throughout.

use std::{sync::Arc, time::Duration};

use kv::core::{time::Timestamp, types::NodeId};
use madsim::{
    task::{JoinHandle, spawn},
    time::{Instant, sleep},
};
use sim_engine::Violation;

use super::{
    load::{COUNTER, Writes, pipeline, text, text_at},
    session::Session,
};
use crate::{
    properties::catalog::Guarantee,
    scenario::runbook::RunbookEvent,
    servers::{
        POLL_INTERVAL,
        checks::require,
        client::reply_parser::Reply,
        coverage::Exemption,
        drills::expect,
        recorder::{Recorder, wall_us},
    },
};

/// Commands on the key `$`, each with the start of its reply.
const PLAIN_COMMANDS: [(&str, &str); 8] = [
    ("CONSISTENCY READ QUORUM", "OK"),
    ("SET $ a EX 100000000", "OK"),
    ("GET $", "a"),
    ("UNLINK $", "1"),
    ("EXISTS $", "0"),
    ("MSET $ 1", "OK"),
    ("MGET $", "1"),
    ("SCAN 0 COUNT 1", ""),
];
/// These follow the plain commands, which leave the value 1. `~` stands for a space within a word.
const CONDITIONAL_COMMANDS: [(&str, &str); 12] = [
    ("INCR $", "2"),
    ("APPEND $ 0", "2"),
    ("EXPIRE $ 100000000", "1"),
    ("SET $ 3 IFEQ 20", "OK"),
    ("WATCH $", "OK"),
    ("MULTI", "OK"),
    ("INCR $", "QUEUED"),
    ("EXEC", "4"),
    ("EVAL INCR~KEY 1 $", "5"),
    ("DEL $", "1"),
    // No plain write precedes this one.
    ("INCR $+", ""),
    // The load uses this key throughout.
    ("PERSIST counter", "0"),
];

/// The position of the step in a version's node id. Conditional writes advance this 12-bit count, which ends at 4,095.
const STEP_SHIFT: u32 = 20;
/// The node id in a version of n1 that has only a few steps left, as that of a busy counter.
const LATE_STEP: u32 = (4_090 << STEP_SHIFT) | 1;
/// The time for which commands may fail in a cluster that reports to be healthy, apart from their own timeouts.
const RECOVERY_TIME: Duration = Duration::from_secs(15);
/// With more ballast than this percentage of a limit, the other keys may exceed it.
const FULL_PERCENT: u64 = 75;
/// Enough increments to use up the steps after [`LATE_STEP`].
const BUSY_INCREMENTS: usize = 8;
/// The number of reads whose latency is checked.
const TIMED_READS: usize = 24;

fn unavailable(message: String) -> Violation {
    Violation::new("P25", message)
}

/// Returns the index of the first command whose reply is missing, an error, or not the expected one.
fn first_wrong_reply(script: &[(String, &str)], replies: &[Reply]) -> Option<usize> {
    for (index, (_, start)) in script.iter().enumerate() {
        let Some(reply) = replies.get(index) else { return Some(index) };
        if matches!(reply, Reply::Error(_)) || !text(reply).starts_with(*start) {
            return Some(index);
        }
    }
    None
}

/// Repeats commands until all of them get their replies in one attempt.
async fn serve(
    recorder: Arc<Recorder>,
    node: u32,
    script: Vec<(String, &str)>,
    timeout: Duration,
    may_be_full: bool,
) -> Result<(), Violation> {
    let commands = Vec::from_iter(script.iter().map(|(command, _)| command));
    let deadline = Instant::now() + RECOVERY_TIME + timeout;
    let mut backoff = POLL_INTERVAL;

    loop {
        let replies = pipeline(&recorder, node, &commands, RECOVERY_TIME).await.unwrap_or_default();
        let Some(wrong) = first_wrong_reply(&script, &replies) else { return Ok(()) };

        let reply = replies.get(wrong).map(text);
        // A cluster that may be full is right to refuse writes.
        if may_be_full && reply.as_ref().is_some_and(|it| it.contains("OOM ")) {
            recorder.exempt(Exemption::MayBeFull);
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(unavailable(match reply {
                Some(reply) => format!(
                    "n{node} of a healthy cluster keeps answering {} with {reply:?}",
                    commands[wrong]
                ),
                None => format!("n{node} of a healthy cluster does not answer its commands"),
            }));
        }

        sleep(backoff).await;
        backoff = (2 * backoff).min(RECOVERY_TIME / 4);
    }
}

impl Session<'_, '_> {
    /// Returns whether some member may have reached its memory limit.
    pub(super) fn may_be_full(&self) -> bool {
        let layout = self.newest();
        layout.members().into_iter().any(|id| self.fill_percent(&layout, id) > FULL_PERCENT)
    }

    /// Runs every kind of command through every member of a healthy cluster, on a key that another has used and on a new one.
    pub(super) async fn check_service(&mut self) -> Result<(), Violation> {
        if !self.is_quiet || !self.clocks_agree() {
            return Ok(());
        }
        self.rounds += 1;

        let layout = self.newest();
        let mut commands = PLAIN_COMMANDS.to_vec();
        if self.load.has_conditional_writes {
            commands.extend(CONDITIONAL_COMMANDS);
        }

        let mut clients = Vec::new();
        for (index, id) in layout.members().into_iter().enumerate() {
            // The levels and the used keys move on by one member in each round.
            let turn = self.rounds as usize + index;
            let node = layout.node_of(id);
            let level = ["QUORUM", "ALL", "LINEARIZABLE"][turn % 3];
            let used_key = format!("used{}", turn % layout.members().len());
            let new_key = format!("new{}-{node}", self.rounds);

            for key in [used_key, new_key] {
                let mut script = vec![(format!("CONSISTENCY WRITE {level}"), "OK")];
                for (command, reply) in &commands {
                    script.push((command.replace('$', &key), *reply));
                }

                Guarantee::Availability.count_checks(script.len());
                let client = serve(
                    self.run.recorder.clone(),
                    node,
                    script,
                    self.run.timeout,
                    self.may_be_full(),
                );
                clients.push(spawn(client));
            }
        }

        for client in clients {
            client.await.expect("a client does not panic")?;
        }

        let first = layout.members().pop_first().expect("a ring has a member");
        self.check_busy_counter(layout.node_of(first)).await
    }

    /// Restores a counter whose steps are about to run out, and increments that of the previous round beyond them.
    async fn check_busy_counter(&self, node: u32) -> Result<(), Violation> {
        // The last steps are spread over a write's lifetime, so that must fit well within the time allowed for retries.
        if !self.load.has_conditional_writes || self.load.write_lifetime > RECOVERY_TIME / 3 {
            return Ok(());
        }

        // The restored version is one write lifetime old by the node's clock.
        let now_us = wall_us().saturating_add_signed(1_000 * self.hosts[&node].clock_offset_ms);
        let version = Timestamp::from_micros(now_us - self.load.write_lifetime.as_micros() as u64);
        let restore = format!("RECORDS RESTORE busy{} {} {LATE_STEP} 0", self.rounds, version.0);
        pipeline(&self.run.recorder, node, &[restore], self.run.timeout).await;

        if self.rounds > 1 {
            for _ in 0..BUSY_INCREMENTS {
                let script = vec![(format!("INCR busy{}", self.rounds - 1), "")];
                serve(
                    self.run.recorder.clone(),
                    node,
                    script,
                    self.run.timeout,
                    self.may_be_full(),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Starts requests that must succeed although a node is about to fail, through another node. Returns their task, or
    /// `None` if their success is not promised.
    pub(super) async fn begin_requests_without(
        &self,
        failing: u32,
    ) -> Option<JoinHandle<Result<(), Violation>>> {
        let layout = self.newest();
        let via =
            layout.members().into_iter().map(|id| layout.node_of(id)).find(|it| *it != failing)?;

        // Only with three replicas or more does a quorum remain.
        let has_replicas = layout.ranges.iter().all(|range| range.old.len() >= 3);
        let has_time =
            self.run.scenario.cluster.config.request_timeout.duration() >= Duration::from_secs(1);
        let is_healthy = self.is_quiet && self.clocks_agree() && !self.may_be_full();
        if !is_healthy || !has_replicas || !has_time {
            return None;
        }

        let mut commands =
            vec!["CONSISTENCY READ QUORUM".to_string(), "CONSISTENCY WRITE QUORUM".into()];
        for number in 0..10 {
            commands.extend([format!("SET s{number} 1"), format!("GET g{number}")]);
        }
        // A write would wait for the increments before it, but all requests are to be in flight at the failure.
        if self.load.has_conditional_writes {
            commands.extend((0..10).map(|number| format!("INCR i{}-{number}", self.rounds)));
        }
        self.count(RunbookEvent::Failover);
        Guarantee::Availability.count_checks(commands.len());

        let timeout = self.run.timeout;
        let recorder = self.run.recorder.clone();
        let requests = spawn(async move {
            let replies = pipeline(&recorder, via, &commands, timeout)
                .await
                .unwrap_or(vec![Reply::Error("nothing".into())]);
            for (command, reply) in commands.iter().zip(replies) {
                if let Reply::Error(error) = reply {
                    return Err(unavailable(format!(
                        "only n{failing} has failed, but n{via} answers {command} with {error}"
                    )));
                }
            }
            Ok(())
        });

        // By then the requests have reached their replicas.
        sleep(6 * self.hop()).await;
        Some(requests)
    }

    /// Returns the longest delay of a message within a zone.
    fn hop(&self) -> Duration {
        let (_, max_latency_us) = self.run.scenario.network.usual.latency_us;
        Duration::from_micros(max_latency_us)
    }

    /// Checks the latency of reads. The cluster must be new, because conditional commands would make its nodes avoid a
    /// distant zone as slow.
    pub(super) async fn check_nearest_quorum(&mut self) -> Result<(), Violation> {
        if self.runbook.zone_delays_ms.is_empty() {
            return Ok(());
        }
        self.count(RunbookEvent::DistantZone);
        self.wait(self.run.scenario.cluster.config.probe_every.duration()).await?;

        let layout = self.newest();
        for (number, node) in (0..TIMED_READS).zip(self.healthy_nodes().into_iter().cycle()) {
            let key = format!("near{number}");
            let distance = |id: &NodeId| self.distance(node, layout.node_of(*id));
            let replicas = layout.ring.owners(layout.ring.slot_of(&key)).all();
            let mut distances = Vec::from_iter(replicas.iter().map(distance));
            distances.sort_unstable();

            // The median replica completes the nearest quorum.
            let quorum_round_trip = 2 * distances[distances.len() / 2];
            // The allowance covers the short messages: those of the client, and of a replica in the node's own zone.
            let allowance = 18 * self.hop();
            let limit = quorum_round_trip + allowance;

            let started = Instant::now();
            let replies = pipeline(
                &self.run.recorder,
                node,
                &["CONSISTENCY READ QUORUM", &format!("GET {key}")],
                self.run.timeout,
            )
            .await;

            Guarantee::Availability.count_checks(1);
            if !matches!(replies.as_deref(), Some([_, Reply::Null(_)])) {
                return Err(unavailable(format!(
                    "n{node} of a healthy cluster answers a read of an absent key with {replies:?}"
                )));
            }
            if started.elapsed() > limit {
                let time = started.elapsed();
                return Err(unavailable(format!(
                    "a read at n{node} takes {time:?}, but its replicas are {distances:?} away"
                )));
            }
        }
        Ok(())
    }

    /// Checks that no acknowledged write is lost, and that no increment has counted twice.
    pub(super) async fn check_data(&self) -> Result<(), Violation> {
        let Writes { keys, increments, counts } = self.load.writes().clone();
        let is_increasing = counts.is_sorted_by(|one, next| one < next);
        let is_too_high = counts.last().is_some_and(|last| *last > increments);
        if !is_increasing || is_too_high {
            let message = format!("{increments} increments have returned {counts:?}");
            return Err(Violation::new("P19", message));
        }

        // The data can be read back only from a healthy cluster, and a lost disk can block it for good.
        if !self.is_quiet {
            self.run.recorder.exempt(Exemption::BlockedForGood);
            return Ok(());
        }
        self.count(RunbookEvent::ReadBack);

        let layout = self.newest();
        let first = layout.members().pop_first().expect("a ring has a member");
        let via = layout.node_of(first);
        if let Some(ballast) = &self.ballast {
            ballast.read_back(self.run, via).await?;
        }

        let commands = [
            "CONSISTENCY READ QUORUM".into(),
            // The key `absent` is never written, and does not add to the count.
            format!("EXISTS absent {}", keys.join(" ")),
            format!("GET {COUNTER}"),
        ];
        // The reads are repeated until there is no complaint, or time runs out.
        expect(async || {
            let replies = pipeline(&self.run.recorder, via, &commands, self.run.timeout).await;
            let replies = replies.unwrap_or_default();
            let found = text_at(&replies, 1).parse::<i64>().ok();
            let count = text_at(&replies, 2).parse::<i64>().ok();

            // The counter may be higher, because an increment without a reply may have been applied.
            let is_intact = found == Some(keys.len() as i64) && count >= counts.last().copied();
            require(is_intact, || format!(
                "lost writes: n{via} finds {found:?} of {} keys, and the count {count:?} after {:?}",
                keys.len(),
                counts.last()
            ))
        })
        .await
    }
}
