//! A member restarts with a small memory limit, and another node coordinates writes until it is full.
//!
//! Invariant: writes get OOM before the dataset is far above the limit, also a single large one. A rejected write leaves no value,
//! and reads and deletes still work and make room. Commands that only renew TTLs do not fill the member.

use std::time::Duration;

use kv::server::Options;
use madsim::time::sleep;
use sim_engine::{Violation, low_level::tally::Topic};

use super::{REACTION_TIMEOUT, expect, numeric_field, process::DrillProcess, violated};
use crate::{
    checklist::RENEWED_EVENT,
    servers::{
        Run,
        client::{NOT_APPLIED_CODES, reply_parser::Reply},
        oracle::errors::code,
    },
};

/// The member's limit is this many bytes above its dataset.
const HEADROOM: u64 = 8 * 1024;
/// The bytes of the writes that may be accepted before the coordinator learns that the member is full.
const OVERSHOOT: u64 = 16 * 1024;
/// Enough to fill a member that owns a tenth of the slots several times.
const MAX_WRITES: u32 = 2_000;
/// The writes between two requests for the size of the dataset.
const WRITES_PER_POLL: u32 = 16;
/// The part of the headroom that is left while TTLs are renewed. It exceeds the writes between two polls.
const RENEWAL_HEADROOM: u64 = 5 * 1024;
/// More than the writes that may still be on their way to the member when it reports its size.
const WRITE_MARGIN: u64 = 1024;
/// The time within which a member reports its memory to a connected peer.
const STATUS_DELAY: Duration = Duration::from_secs(1);

/// The bytes that a node counts against its limit.
#[derive(Clone, Copy)]
struct Usage {
    /// Records and hints.
    data: u64,
    /// The registers may take the total above the limit.
    registers: u64,
}

fn key(number: u32) -> String {
    format!("filler {number}")
}

impl Run<'_> {
    pub(super) async fn fill_memory(&self, node: u32) -> Result<(), Violation> {
        let limit = self.usage(node).await?.data + HEADROOM;
        let mut options = Options::default();
        options.max_memory = Some(limit);
        let settings = self.cluster.take(node);
        let _process = DrillProcess::start(&self.network, node, settings, options);
        self.recorder.narrate("fault", format!("n{node} restarts with --max-memory {limit}"));
        self.await_full_mesh().await?;

        // The next node coordinates the writes. Nodes are numbered from 1.
        let via = node % self.scenario.cluster.nodes + 1;
        let value = "v".repeat(200);
        self.expect_bulk_refused(via, &value).await?;

        let written = self.write_most(node, via, &value, limit).await?;
        self.renew_ttls(node, written, limit).await?;

        let rejected = self.write_until_oom(node, via, (written, &value), limit).await?;
        self.recorder.narrate("fault", format!("n{via} rejects a write with OOM"));
        self.check_recovery(via, rejected).await
    }

    /// Uses up a node's headroom, except for a part. Returns the number of keys.
    async fn write_most(
        &self,
        node: u32,
        via: u32,
        value: &str,
        limit: u64,
    ) -> Result<u32, Violation> {
        let mut written = 0;
        while written < MAX_WRITES && self.usage(node).await?.data + RENEWAL_HEADROOM < limit {
            for number in written..written + WRITES_PER_POLL {
                self.command(via, &["SET", &key(number), value]).await;
            }
            written += WRITES_PER_POLL;
        }
        Ok(written)
    }

    /// Checks that a node accepts a write while its registers hold copies of the first `count` values.
    async fn renew_ttls(&self, node: u32, count: u32, limit: u64) -> Result<(), Violation> {
        for number in 0..count {
            self.command(node, &["EXPIRE", &key(number), "3600"]).await;
        }

        // Without commands neither part grows, and the node has counted both again after this delay.
        let Usage { data, registers } = self.usage(node).await?;
        sleep(STATUS_DELAY).await;
        let reply = self.text(node, &["SET", &key(0), "v"]).await;

        let has_capacity = data.max(registers) + WRITE_MARGIN < limit;
        if has_capacity && reply.starts_with("OOM ") {
            return Err(violated(format!(
                "memory limit applied early: n{node} sent OOM with {data} bytes of data and {registers} in registers (limit {limit})"
            )));
        }
        if has_capacity && data + registers > limit {
            self.recorder.count(Topic::Event, RENEWED_EVENT);
        }
        Ok(())
    }

    /// Fills a node through another, from the key with the number `first`. Returns the number of the first rejected key.
    async fn write_until_oom(
        &self,
        node: u32,
        via: u32,
        (first, value): (u32, &str),
        limit: u64,
    ) -> Result<u32, Violation> {
        let mut rejected = None;
        for number in first..first + MAX_WRITES {
            if self.text(via, &["SET", &key(number), value]).await.starts_with("OOM ") {
                rejected = Some(number);
                break;
            }
            if number % WRITES_PER_POLL == 0 && self.usage(node).await?.data > limit + OVERSHOOT {
                break;
            }
        }

        let used = self.usage(node).await?.data;
        match rejected {
            Some(number) if used <= limit + OVERSHOOT => Ok(number),
            _ => Err(violated(format!(
                "memory limit not enforced: n{via} filled n{node} to {used} bytes (limit {limit})"
            ))),
        }
    }

    /// Checks that the rejected write left no value, and that its key can be written once the earlier ones are deleted.
    async fn check_recovery(&self, via: u32, rejected: u32) -> Result<(), Violation> {
        let is_absent = |reply: &Reply| matches!(reply, Reply::Null(_));
        self.expect_reply(via, &["GET", &key(rejected)], is_absent).await?;

        for number in 0..rejected {
            // A key whose write timed out may be absent, and its delete rejected.
            let is_done = |reply: &Reply| match reply {
                Reply::Error(error) => error.starts_with("OOM "),
                other => matches!(other, Reply::Integer(_)),
            };
            self.expect_reply(via, &["DEL", &key(number)], is_done).await?;
        }

        let is_ok = |reply: &Reply| matches!(reply, Reply::Simple(_));
        self.expect_reply(via, &["SET", &key(rejected), "v"], is_ok).await
    }

    /// Checks that one MSET cannot take the member far above its limit.
    async fn expect_bulk_refused(&self, via: u32, value: &str) -> Result<(), Violation> {
        // The coordinator learns of the limit from the member's first status.
        sleep(STATUS_DELAY).await;
        let keys = Vec::from_iter((0..MAX_WRITES).map(|number| format!("bulk {number}")));
        let mut words = vec!["MSET"];
        words.extend(keys.iter().flat_map(|key| [key.as_str(), value]));

        // An error that promises no effect leaves the question open. Any other reply shows that the node began to write.
        let commands = [words];
        let reply = expect(async || {
            let reply = self
                .replies_within(self.timeout.max(REACTION_TIMEOUT), via, &commands)
                .await?
                .remove(0);
            if code(&reply).is_some_and(|code| NOT_APPLIED_CODES.contains(&code)) {
                return Err(format!("n{via} keeps answering a large MSET with {reply:?}"));
            }
            Ok(reply)
        })
        .await?;

        if code(&reply) != Some("OOM") {
            return Err(violated(format!(
                "memory limit not enforced: n{via} sent {reply:?} for an MSET of {MAX_WRITES} keys"
            )));
        }
        Ok(())
    }

    /// Repeats a command until it gets the expected reply.
    async fn expect_reply(
        &self,
        node: u32,
        words: &[&str],
        is_expected: impl Fn(&Reply) -> bool,
    ) -> Result<(), Violation> {
        expect(async || match self.command(node, words).await {
            Some(reply) if is_expected(&reply) => Ok(()),
            reply => Err(format!("unexpected reply: n{node} sent {reply:?} for {words:?}")),
        })
        .await
    }

    async fn usage(&self, node: u32) -> Result<Usage, Violation> {
        expect(async || {
            let info = self.text(node, &["INFO", "memory"]).await;
            let registers = numeric_field(&info, "used_memory_registers").unwrap_or(0);
            let dataset = numeric_field(&info, "used_memory_dataset");
            let usage =
                dataset.map(|bytes| Usage { data: bytes.saturating_sub(registers), registers });
            usage.ok_or_else(|| format!("n{node} does not report used_memory_dataset"))
        })
        .await
    }
}
