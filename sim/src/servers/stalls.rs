//! Stalls: while a node is stalled, the next request of each client goes to that node and waits in its socket.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
};

/// The stalled node, and the clients that have sent it their request.
type Stall = Option<(u32, BTreeSet<u32>)>;

/// The most recent stall, while it lasts.
#[derive(Debug, Default)]
pub struct Stalls(Mutex<Stall>);

impl Stalls {
    fn current(&self) -> MutexGuard<'_, Stall> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Diverts the next request of each client to this node.
    pub fn begin(&self, node: u32) {
        *self.current() = Some((node, BTreeSet::new()));
    }

    /// Stops diverting requests to this node.
    pub fn end(&self, node: u32) {
        self.current().take_if(|(stalled, _)| *stalled == node);
    }

    /// Returns the node that gets this client's next request, if a stall diverts it.
    pub fn divert(&self, client: u32) -> Option<u32> {
        let mut current = self.current();
        let (node, diverted) = current.as_mut()?;
        diverted.insert(client).then_some(*node)
    }
}
