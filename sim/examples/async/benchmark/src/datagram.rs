//! RPC over the datagrams of turmoil and madsim, and the clients that drive it there.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use harness::{NodeId, Random, Spec as _, specs::Register};
use tokio::sync::oneshot;

use crate::register::{Call, NODES, Platform, Replica, Versioned};

/// A kind, the id of the call, and a versioned value.
pub type Datagram = [u8; 32];

const QUERY: u64 = 0;
const STORE: u64 = 1;
const ANSWER: u64 = 2;

/// The size of a run.
#[derive(Clone, Copy)]
pub struct Workload {
    pub requests: u64,
    pub duration: Duration,
}

fn encode(kind: u64, id: u64, (version, value): Versioned) -> Datagram {
    let words = [kind, id, version, value].map(u64::to_le_bytes);
    words.as_flattened().try_into().expect("four words fill a datagram")
}

/// A node's replica, and its calls in flight.
#[derive(Default)]
pub struct Rpc {
    pub replica: Replica,
    last_call: AtomicU64,
    calls: Mutex<BTreeMap<u64, oneshot::Sender<Versioned>>>,
}

impl Rpc {
    /// Begins a call, and returns its datagram and its answer.
    pub fn begin(&self, call: Call) -> (Datagram, oneshot::Receiver<Versioned>) {
        let id = self.last_call.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        self.calls.lock().expect("lock is not poisoned").insert(id, sender);

        match call {
            Call::Query => (encode(QUERY, id, (0, 0)), answer),
            Call::Store(value) => (encode(STORE, id, value), answer),
        }
    }

    /// Handles a datagram, and returns the response, if there is one.
    pub fn receive(&self, datagram: &Datagram) -> Option<Datagram> {
        let word = |index: usize| u64::from_le_bytes(datagram.as_chunks().0[index]);
        let id = word(1);
        let value = (word(2), word(3));

        let call = match word(0) {
            QUERY => Call::Query,
            STORE => Call::Store(value),
            // An answer completes its call.
            _ => {
                let caller = self.calls.lock().expect("lock is not poisoned").remove(&id)?;
                let _ = caller.send(value);
                return None;
            }
        };
        Some(encode(ANSWER, id, self.replica.serve(call)))
    }

    /// Sends this node's share of the requests, evenly spaced, and returns their number.
    pub async fn client(
        &self,
        platform: &impl Platform,
        id: NodeId,
        seed: u64,
        workload: Workload,
    ) -> u64 {
        let mut random = Random::new(seed, &id.to_string());
        let share = workload.requests / u64::from(NODES);
        let requests = (0..share).map(|number| {
            let request =
                Register::generate(&mut random, 1 + number * u64::from(NODES) + u64::from(id));
            async move {
                platform.sleep(workload.duration * number as u32 / share as u32).await;
                self.replica.request(platform, id, request).await
            }
        });
        futures_util::future::join_all(requests).await.len() as u64
    }
}
