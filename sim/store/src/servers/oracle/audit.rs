//! The oracle's audit of the healed cluster: the final state of its keys, a backup, and the commands that visit every
//! slot.
//!
//! The oracle is a client that compares each reply with a sequential map. An error is *unexplained*, and thus a
//! violation, if no fault or limit can have caused it. A *knob* overrides a constant of the server for one run. The
//! *crowded* slot is the one in which the oracle puts many keys.

use std::time::Duration;

use madsim::time::sleep;
use sim_engine::{
    Violation,
    low_level::{run::LIVENESS, swarm::pick},
};

use super::{
    Oracle,
    check::{CURSORS_PER_SLOT, first_cursor},
    errors::UNHEALTHY_CODES,
    session::Levels,
    step::{Expect, Step},
};
use crate::{
    scenario::Storage,
    servers::{AMPLE_IN_FLIGHT, client::reply_parser::Reply, coverage::Sometimes},
};

const AUDIT_PIPELINES: usize = 6;
/// The limits on the MGET commands that read the keys back.
const MAX_READS: usize = 10;
const MAX_KEYS_PER_READ: usize = 200;
/// The page at which a scan of the crowded slot ends early.
const LAST_CROWDED_PAGE: u32 = 20;
/// The attempts within which a command must succeed, and the delay between them.
const MAX_ATTEMPTS: u32 = 300;
const RETRY_DELAY: Duration = Duration::from_millis(400);
/// The knobs with which a healthy node drops messages.
const LOSSY_KNOBS: [&str; 3] = ["PEER_QUEUE", "QUEUE_BYTES", "MAX_HELD_BYTES"];
/// The knobs with which listing all slots takes thousands of round trips.
const SLOW_LISTING_KNOBS: [&str; 3] = ["MAX_IN_FLIGHT", "MAX_IN_FLIGHT_BYTES", "RECORDS_PER_WAVE"];
/// The knobs with which a conditional command waits behind many batches, instead of one.
const SMALL_BATCH_KNOBS: [&str; 2] = ["MAX_BATCH_COMMANDS", "MAX_MESSAGE_BYTES"];

impl Oracle {
    /// Audits the cluster, once it has converged.
    pub async fn audit(&mut self) -> Result<(), Violation> {
        let has_capacity =
            self.setup.config.max_in_flight >= AMPLE_IN_FLIGHT && !self.has_any(&LOSSY_KNOBS);
        let may_list_all = has_capacity && !self.has_any(&SLOW_LISTING_KNOBS);
        // While this is set, a plain request must not fail.
        self.is_healthy =
            has_capacity && self.timing.fits_plain_request() && self.cluster.ring_stays();

        // An oracle that took no part in the load has no keys yet.
        if self.load.is_none() {
            self.fill().await?;
        }
        for _ in 0..AUDIT_PIPELINES {
            self.pipeline().await?;
        }

        self.audit_conditional_timeouts().await?;
        if self.checks_sessions {
            self.audit_sessions().await?;
        }

        self.read_back().await?;
        self.back_up().await?;

        // The listings and the flush visit many slots, which needs capacity.
        if has_capacity {
            self.follow_cursor(may_list_all).await?;
        }
        if may_list_all && self.random.random_bool(0.15) {
            let suffix = pick(&["", "1"], &mut self.random);
            self.retry(Step::new(&["KEYS", &format!("*{suffix}")], Expect::Keys(suffix))).await?;
            if suffix.is_empty()
                && !self.setup.tuning.server.cluster_clients
                && self.cluster.nodes().len() > 1
            {
                self.retry(Step::new(&["DBSIZE"], Expect::KeyCount)).await?;
            }
        }
        if may_list_all && self.setup.tuning.server.allow_flush && self.random.random_bool(0.5) {
            self.retry(Step::new(&["FLUSHALL"], Expect::Flush)).await?;
            self.read_back().await?;
        }

        self.is_healthy = false;
        Ok(())
    }

    /// Returns whether the run sets any of these knobs.
    fn has_any(&self, knobs: &[&str]) -> bool {
        knobs.iter().any(|name| self.setup.tuning.knobs.contains_key(*name))
    }

    /// Sends conditional commands that must not time out either, as far as the timing allows that.
    async fn audit_conditional_timeouts(&mut self) -> Result<(), Violation> {
        let has_commands = self.setup.config.allows_conditional_writes();
        if !(self.is_healthy && has_commands && self.timing.fits_uncontended_batch()) {
            return Ok(());
        }

        // A command that waits a request timeout for its batch fails with UNAVAILABLE. Small batches can explain that.
        self.unexplained_if_conditional =
            if self.has_any(&SMALL_BATCH_KNOBS) { &["BUSY", "TIMEOUT"] } else { &UNHEALTHY_CODES };
        self.recorder.log("oracle: no timeout is allowed in an unused slot");
        self.increment_in_unused_slot().await?;

        if self.timing.fits_any_batch() {
            sleep(self.timing.proposers_agree_after()).await;
            self.recorder.log("oracle: no timeout is allowed in any slot");
            for _ in 0..AUDIT_PIPELINES {
                self.pipeline().await?;
            }
        }
        Ok(())
    }

    /// Audits the differential workload, scripts, weak reads and the appenders.
    async fn audit_sessions(&mut self) -> Result<(), Violation> {
        let has_time = self.is_healthy && self.timing.fits_any_batch();
        let unexplained = if has_time { self.unexplained_if_conditional } else { &[] };
        self.audit_differential(unexplained).await?;

        if !self.has_any(&LOSSY_KNOBS) {
            self.audit_script_caches().await?;
        }
        self.audit_script_arity().await?;
        self.audit_weak_reads().await?;
        self.audit_appenders().await
    }

    /// Decides whether all nodes restart after the audit. Returns `Some(is_graceful)` if they do. Only
    /// `--durability always` promises that a power failure loses nothing, so the other settings restart gracefully.
    pub fn draw_restart(&mut self) -> Option<bool> {
        let storage = self.setup.tuning.server.storage;
        let is_graceful = storage != Storage::Always || self.random.random_bool(0.3);

        // Without journals, a restart would lose all keys.
        if storage == Storage::Memory {
            return None;
        }
        if self.random.random_bool(0.5) { Some(is_graceful) } else { None }
    }

    /// Reads all keys.
    pub async fn read_back(&mut self) -> Result<(), Violation> {
        self.connect(Levels::QUORUM).await?;

        let keys: Vec<String> = self.model.keys().cloned().collect();
        // The batches must fit in the limit on requests in flight. If that makes them tiny, a sample of the keys must do.
        let batch_size = self.setup.config.max_in_flight.min(MAX_KEYS_PER_READ);
        for batch in keys.chunks(batch_size).take(MAX_READS) {
            let step = Step::new(&["MGET"], Expect::Mget(batch.to_vec())).with(batch.to_vec());
            self.retry(step).await?;
        }
        Ok(())
    }

    /// Repeats a command until it has no transient error, and returns its reply.
    pub(super) async fn retry(&mut self, step: Step) -> Result<Reply, Violation> {
        for _ in 0..MAX_ATTEMPTS {
            if let Some(reply) = self.exchange(std::slice::from_ref(&step)).await? {
                return Ok(reply);
            }
            sleep(RETRY_DELAY).await;
            self.connect(Levels::QUORUM).await?;
        }
        Err(Violation::new(LIVENESS, format!("{} keeps failing after healing", step.describe())))
    }

    /// Follows a SCAN cursor through changing nodes, with writes in between: sometimes over all slots, and otherwise
    /// across the crowded one.
    async fn follow_cursor(&mut self, may_list_all: bool) -> Result<(), Violation> {
        let scans_all_slots = may_list_all && self.random.random_bool(0.2);
        let crowded = first_cursor(self.crowded_slot);
        let count = if scans_all_slots { 1_000 } else { 1 };
        let end = if scans_all_slots { u64::MAX } else { crowded + CURSORS_PER_SLOT };
        self.cursor = if scans_all_slots { 0 } else { crowded };
        self.connect(Levels::QUORUM).await?;

        for page in 0.. {
            if self.random.random_bool(0.1) {
                self.connect(Levels::QUORUM).await?;
                let write = self.plain_step();
                self.exchange(&[write]).await?;
            }

            // Checking the reply advances `self.cursor`. Zero marks the end of the key space.
            let step = self.scan(self.cursor, count);
            self.retry(step).await?;

            let has_ended = self.cursor == 0 || self.cursor >= end;
            let is_cut_short = !scans_all_slots && page == LAST_CROWDED_PAGE;
            if has_ended || is_cut_short {
                break;
            }
        }

        if scans_all_slots {
            self.recorder.sometimes(Sometimes::FullScan);
        }
        Ok(())
    }
}
