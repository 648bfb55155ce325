//! Stalls: while a node is stalled, the next request of each client goes to that node and waits in its socket.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
};

#[derive(Debug)]
struct Stall {
    node: u32,
    /// The clients that have sent it their request.
    diverted: BTreeSet<u32>,
}

/// The most recent stall, while it lasts.
#[derive(Debug, Default)]
pub struct Stalls {
    current: Mutex<Option<Stall>>,
}

impl Stalls {
    fn current(&self) -> MutexGuard<'_, Option<Stall>> {
        self.current.lock().expect("the lock is not poisoned")
    }

    /// Diverts the next request of each client to this node.
    pub fn begin(&self, node: u32) {
        *self.current() = Some(Stall { node, diverted: BTreeSet::new() });
    }

    /// Stops diverting requests to this node.
    pub fn end(&self, node: u32) {
        self.current().take_if(|stall| stall.node == node);
    }

    /// Returns the node that gets this client's next request, if a stall diverts it.
    pub fn divert(&self, client: u32) -> Option<u32> {
        let mut current = self.current();
        let stall = current.as_mut()?;
        stall.diverted.insert(client).then_some(stall.node)
    }
}
