//! The time that a request may take on a healthy cluster. If the request timeout is longer, a timeout is a violation.
//!
//! A durability barrier holds a message back until the journal is durable. A coordinator submits conditional commands
//! in batches to a proposer, which runs Paxos for their slot.

use std::time::Duration;

use crate::scenario::Scenario;

/// The shortest sleep of the simulated runtime.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// The journal's pause between two writes at a relaxed durability.
const WRITE_DELAY: Duration = Duration::from_millis(2);
/// A coordinator passes over a proposer for this long after a timeout (`kv/src/core/conditional/failover.rs`).
const PROPOSER_SKIPPED_FOR: Duration = Duration::from_secs(5);

/// The longest delays of a cluster without faults.
#[derive(Clone, Copy)]
pub struct Timing {
    /// The request timeout.
    timeout: Duration,
    /// One message between nodes.
    hop: Duration,
    /// One wait at a durability barrier: for the fsync in progress, and then for its own.
    barrier: Duration,
    /// The period of the register machine's timer.
    tick: Duration,
}

impl Timing {
    pub fn of(Scenario { cluster, network, .. }: &Scenario) -> Self {
        let delay = |us| Duration::from_micros(us).max(TIMER_RESOLUTION);
        let (_, max_latency_us) = network.usual.latency_us;
        let (_, max_fsync_us) = cluster.sync_us;

        Self {
            timeout: cluster.config.request_timeout.duration(),
            hop: delay(max_latency_us),
            barrier: 2 * delay(max_fsync_us) + WRITE_DELAY,
            tick: delay(cluster.config.hedge_after.0),
        }
    }

    /// Returns the time of a round trip between shards, which may wait at the barriers of both.
    pub fn shard_round(self) -> Duration {
        2 * self.hop + 2 * self.barrier
    }

    /// Returns the time of a Paxos phase, in which only the votes wait at a barrier.
    fn paxos_phase(self) -> Duration {
        2 * self.hop + self.barrier
    }

    /// Returns whether a plain request ends in time. It takes two rounds: a read and its repair, a write and its reissue, or
    /// a query of versions and a write.
    pub fn fits_plain_request(self) -> bool {
        2 * self.shard_round() < self.timeout
    }

    /// Returns the time of a batch of conditional commands that has its slot to itself: submit, prepare, read, read repair,
    /// accept, write and answer.
    fn uncontended_batch(self) -> Duration {
        let submit_and_answer = 2 * self.hop;
        let prepare_and_accept = 2 * self.paxos_phase();
        let read_repair_and_write = 3 * self.shard_round();
        submit_and_answer + prepare_and_accept + read_repair_and_write
    }

    /// Returns whether a batch ends in time in a slot that only its coordinator has ever used.
    pub fn fits_uncontended_batch(self) -> bool {
        self.uncontended_batch() < self.timeout
    }

    /// Returns whether a batch ends in time in any slot, provided that all coordinators choose one proposer.
    ///
    /// That proposer may still hold a ballot which a rival has overtaken. It finds out when its round is refused, and drops
    /// the batch. The coordinator's next resend starts an attempt that succeeds.
    pub fn fits_any_batch(self) -> bool {
        // Submit, read, read repair and accept.
        let refused_at = self.hop + 2 * self.shard_round() + self.paxos_phase();
        // The backoff starts at one tick and doubles, so it is at most the batch's age plus a tick. The timer adds another.
        let resent_at = 2 * refused_at + 2 * self.tick;
        // The second attempt may wait for the round of another coordinator's batch.
        resent_at + self.paxos_phase() + self.uncontended_batch() < self.timeout
    }

    /// Returns the idle time after which all coordinators choose one proposer. Until then, rivals may overtake each other's
    /// ballots any number of times, so no bound holds.
    pub fn proposers_agree_after(self) -> Duration {
        // An abandoned batch times out, its proposer is passed over, and the last round of the substitute ends.
        self.timeout + self.tick + PROPOSER_SKIPPED_FOR + self.timeout
    }
}
