//! The service that every simulator runs: the ABD register (Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in
//! Message-Passing Systems", 1995), in memory, with an optional heartbeat.

use std::{sync::Mutex, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use harness::{NodeId, specs::RegisterRequest};

pub const NODES: NodeId = 3;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// A counter and the value. Values are unique, so they break ties.
pub type Versioned = (u64, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Call {
    Query,
    Store(Versioned),
}

/// The RPC and timer interface of a simulator.
pub trait Platform {
    fn call(&self, to: NodeId, call: Call) -> impl Future<Output = Versioned>;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
}

#[derive(Default)]
pub struct Replica(Mutex<Versioned>);

impl Replica {
    pub fn serve(&self, call: Call) -> Versioned {
        let mut stored = self.0.lock().expect("lock is not poisoned");
        if let Call::Store(value) = call {
            *stored = value.max(*stored);
        }
        *stored
    }

    /// Runs a call here and at both peers, and returns the newest value of the first majority.
    async fn quorum(&self, platform: &impl Platform, id: NodeId, call: Call) -> Versioned {
        let local = self.serve(call);
        let peers = (1..=NODES).filter(|peer| *peer != id);
        let mut calls: FuturesUnordered<_> = peers.map(|peer| platform.call(peer, call)).collect();
        local.max(calls.next().await.expect("there are peers"))
    }

    pub async fn request(
        &self,
        platform: &impl Platform,
        id: NodeId,
        request: RegisterRequest,
    ) -> u64 {
        let (counter, newest) = self.quorum(platform, id, Call::Query).await;

        // A read writes back what it has found, so that no later read returns an older value.
        let (counter, value) = match request {
            RegisterRequest::Read => (counter, newest),
            RegisterRequest::Write(value) => (counter + 1, value),
        };
        self.quorum(platform, id, Call::Store((counter, value))).await;
        value
    }

    pub async fn heartbeat(&self, platform: &impl Platform, id: NodeId) {
        loop {
            platform.sleep(HEARTBEAT_INTERVAL).await;
            self.quorum(platform, id, Call::Query).await;
        }
    }
}
