//! Local requests (`core/shard/coordinator/fast_path.rs`), from a session's buffer to the shards and back, without a copy on the way.
//!
//! They pass the same checks as a batch: the disk does not hang, and no pause was noticed. And they pass the gate: an answer
//! is told at once only if the journal has all that its shard wrote.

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

/// The most requests of one call of [`Node::run_local`].
pub const MOST_LOCAL: usize = 64;

/// What became of a local request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ran<'a> {
    /// It is done, and its client may be told.
    Done(Done<'a>),
    /// It is done, but waits for the journal. Its reply comes as that of any request.
    Held,
}

impl<P: Ports> Node<P> {
    /// Runs requests of an era, with one lock for each of their shards. `tell` hears what became of a request, by its place
    /// among them, while that lock is held, and says whether to go on. `id` names the request at a place.
    ///
    /// Where `tell` hears nothing, nothing was done: that request has to go into a batch. So do all later ones of its shard,
    /// and so the requests for a key keep their order. The outbox has to be flushed afterwards.
    ///
    /// # Panics
    ///
    /// There are more than [`MOST_LOCAL`] requests.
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

/// Feeds a shard, whose lock is held, up to the first request that it does not do. False: `tell` wants no more.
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
            // A read must not show what a crash can take back.
            Some(Done::Found(_)) | None => break,
        };
        if !tell(at, ran) {
            return false;
        }
    }
    true
}

/// A set of places among requests, which is gone through in ascending order.
#[derive(Clone)]
struct Places(u64);

impl Places {
    fn first(count: usize) -> Self {
        Self(u64::MAX.unbounded_shr((MOST_LOCAL - count) as u32))
    }

    /// Takes some out.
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
