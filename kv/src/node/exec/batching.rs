//! Batching policy: when a shard puts its requests in batches, and when it sends them.
//!
//! One pipeline is spread over all shards, so it fills no batch. The batches therefore stay open until the other clients that
//! are ready have had their turn. A single request to an idle shard is sent at once.
//!
//! All shards send together, and never in the middle of a pipeline. A peer then gets one socket write, and so does a client.
//!
//! An unsent batch is *open* while it takes more requests, and *closed* afterwards. A shard is *deferred* while its
//! batches wait for `Alarm::Batches`, which has no delay and so fires once the other ready work is done.

use super::{
    env::{ShardTag, StepEnv},
    step::StepOutputs,
};
use crate::{
    core::{shard::Shard, time::Micros},
    node::{io::ports::Alarm, io::ports::Ports, pause::detector::Times, state::Node},
};

/// The number of inputs, for all shards together, from which requests are batched.
const MIN_BATCHED_INPUTS: usize = 2;

/// Once a shard has this many closed batches, all shards send theirs, so that the replicas work while further requests arrive.
const MAX_CLOSED_BATCHES: usize = 3;

impl<P: Ports> Node<P> {
    /// Returns whether a shard should batch its requests among this many inputs. With zones it always does, because only a
    /// batch lets a replica confirm a version without sending the value.
    #[inline]
    pub(super) fn should_batch(&self, inputs: usize, shard: &Shard) -> bool {
        inputs >= knob!(MIN_BATCHED_INPUTS)
            || (self.ports.defers_batches() && shard.in_flight() > 0)
            || shard.has_zones()
    }

    /// Sends or defers a shard's batches at the end of its step. If a batch `was_open` before the step, the shard is
    /// deferred already.
    ///
    /// Returns whether the shard has a backlog, in which case the caller must send the batches of all shards.
    #[inline]
    pub(super) fn send_or_defer_batches(
        &self,
        shard: &mut Shard,
        was_open: bool,
        env: &mut StepEnv<'_, P, ShardTag>,
    ) -> bool {
        let may_defer = self.ports.defers_batches() && shard.may_defer_batches();
        if !may_defer {
            shard.send_batches(env);
        } else if shard.has_open_batches() && !was_open {
            self.defer_batches(env.name.index());
        }

        shard.closed_batches() >= knob!(MAX_CLOSED_BATCHES)
    }

    /// Lists a shard as deferred. The first one arms the timer for all.
    #[inline]
    fn defer_batches(&self, shard: u16) {
        let mut deferred = self.deferred.lock();
        let is_first = deferred.is_empty();
        if !deferred.contains(&shard) {
            deferred.push(shard);
        }
        drop(deferred);

        if is_first {
            self.ports.set_timer(Alarm::Batches, Micros(0));
        }
    }

    /// Sends the batches of the deferred shards. Until the timer has fired they stay deferred, so that only one is armed.
    pub(super) fn send_deferred_batches(
        &self,
        has_timer_fired: bool,
        times: Times,
        outputs: &mut StepOutputs<'_>,
    ) {
        let deferred = if has_timer_fired {
            std::mem::take(&mut *self.deferred.lock())
        } else {
            self.deferred.lock().clone()
        };

        for index in deferred {
            let shard = &self.shards[usize::from(index)];
            self.step(ShardTag(index), times, shard, outputs, |shard, env| shard.send_batches(env));
        }
    }
}
