//! The fast path: requests that need no other node (`core/shard/coordinator/fast_path.rs`) go from a session's buffer
//! to the shards and back without being copied.
//!
//! They get the same checks as a batch, for a stalled disk and for pauses. They also respect the durability barrier: a
//! reply is returned immediately only if everything that its shard wrote is durable.

use super::{
    env::{OfShard, Step},
    step::Leaving,
};
use crate::{
    core::{
        env::{Clients as _, Reply},
        shard::{Done, Local, Shard},
        types::RequestId,
    },
    node::{
        io::{outbox::Outbox, ports::Ports},
        pause::era::Era,
        state::Node,
    },
};

/// Maximum requests in one call of [`Node::run_local`].
pub const MOST_LOCAL: usize = 64;

/// The outcome of a fast-path request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ran<'a> {
    /// The request is complete, and the reply may be sent.
    Done(Done<'a>),
    /// The request was executed, but its reply waits for the journal and arrives like that of any other request.
    Held,
}

impl<P: Ports> Node<P> {
    /// Runs requests of one era, locking each of their shards once. `on_result` receives the index and outcome of each
    /// request under that lock, and returns whether to continue. `id` maps an index to its request id.
    ///
    /// A request for which `on_result` is not called was not executed, and the caller must put it into a batch. The
    /// same then holds for all later requests of its shard, which preserves the order per key. The caller must flush
    /// the outbox afterwards.
    ///
    /// # Panics
    ///
    /// There are more than [`MAX_LOCAL_REQUESTS`] requests.
    pub fn run_local(
        &self,
        (era, requests): (Era, &[Local<'_>]),
        id: impl Fn(usize) -> RequestId,
        outbox: &mut Outbox,
        mut tell: impl FnMut(usize, Ran<'_>) -> bool,
    ) {
        assert!(requests.len() <= MOST_LOCAL, "too many local requests");
        let times = self.times();
        if self.is_stuck(times.1) {
            return;
        }
        let mut leaving = Leaving::new(outbox);
        let mut left = Places::first(requests.len());
        while let Some(first) = left.clone().next() {
            let shard = self.shard_of(requests[first].slot);
            let places = left.take_those(|at| self.shard_of(requests[at].slot) == shard);
            let name = OfShard(u16::try_from(shard).expect("at most 2^16 shards"));
            self.step(name, times, &self.shards[shard], &mut leaving, |shard, env| {
                let is_let_in = self.pauses.lets_through(era, shard.epoch());
                if is_let_in && !feed(requests, places, &id, (shard, env), &mut tell) {
                    left = Places(0);
                }
            });
        }
        self.pass(leaving);
    }
}

/// Feeds a locked shard up to the first request that cannot take the fast path. Returns false if `on_result` did.
#[inline]
fn feed<P: Ports>(
    requests: &[Local<'_>],
    places: Places,
    id: impl Fn(usize) -> RequestId,
    (shard, env): (&mut Shard, &mut Step<'_, P, OfShard>),
    tell: &mut impl FnMut(usize, Ran<'_>) -> bool,
) -> bool {
    let is_durable = |env: &Step<'_, P, OfShard>| env.wrote.highest <= env.ports.durable();
    if places.0.count_ones() > 1 {
        shard.expect_local(places.clone().map(|at| &requests[at]));
    }
    for at in places {
        let ran = match shard.local(&requests[at], env) {
            Some(done) if is_durable(env) => Ran::Done(done),
            Some(Done::Written(version)) => {
                env.reply(id(at), Reply::Written(version));
                Ran::Held
            }
            // A read must not expose a write that a crash could undo.
            Some(Done::Found(_)) | None => break,
        };
        if !tell(at, ran) {
            return false;
        }
    }
    true
}

/// A bit set of request indices, iterated in ascending order.
#[derive(Clone)]
struct Places(u64);

impl Places {
    fn first(count: usize) -> Self {
        Self(u64::MAX.unbounded_shr((MOST_LOCAL - count) as u32))
    }

    /// Removes and returns the indices that match.
    fn take_those(&mut self, is_meant: impl Fn(usize) -> bool) -> Self {
        let taken = self.clone().fold(0, |taken, at| taken | u64::from(is_meant(at)) << at);
        self.0 &= !taken;
        Self(taken)
    }
}

impl Iterator for Places {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let first = (self.0 != 0).then(|| self.0.trailing_zeros() as usize);
        self.0 &= self.0.wrapping_sub(1);
        first
    }
}
