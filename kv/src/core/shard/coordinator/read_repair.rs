//! Read repair.
//!
//! A write that is in flight or timed out may be on only a minority of the replicas, so one quorum read could return it
//! and a later one miss it. To prevent that, a coordinator whose responses differ writes the newest record to a
//! majority *before* it replies (blocking read repair). No later quorum read can then return an older record.
//!
//! Source: Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems" (1995), for the reader's
//! write-back.

use crate::core::{
    env::Env,
    quorum::Tally,
    record::Record,
    shard::state::{
        Shard,
        requests::{Get, GetPhase},
    },
    types::{NodeId, OpId},
};

impl Shard {
    /// Writes `record` to the `stale` replicas. `holding` counts those that have it. Returns whether the get is
    /// finished.
    pub(super) fn begin_read_repair(
        &mut self,
        op: OpId,
        get: &mut Get,
        record: Record,
        mut holding: Tally,
        stale: Vec<NodeId>,
        env: &mut impl Env,
    ) -> bool {
        let me = self.config.node;

        // The local write needs no message, and counts toward the majority at once.
        if stale.contains(&me) {
            if self.store_write(get.slot, &get.key, &record, get.verified_upto, env).is_err() {
                // This node adopted a higher GC horizon since its own response. Nothing would retry the local write, so
                // repeat the read.
                self.read_again(get, self.gc.horizon(get.slot), env);
                return true;
            }
            holding.count(me);
        }

        // `verified_upto` travels with the record, so that a replica accepts it even below its GC horizon if this read
        // has shown that it was not deleted.
        for node in stale.into_iter().filter(|node| *node != me) {
            self.send(node, get.repair_request(op, &record), env);
        }

        // The repair is a new round trip, so its backoff starts over. The local write may already have completed the
        // majority.
        get.hedges = 0;
        get.phase = GetPhase::Repairing { record, holding };
        self.advance_get(op, get, env)
    }
}
