//! The memory budget shared by all client connections: unexecuted input and unread replies.
//!
//! Above the limit, no connection executes commands until usage falls again. The largest connections are closed,
//! starting with those that do not read their replies. Redis calls this client eviction.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::Notify;
use tracing::warn;

use crate::{
    node::sync::locks::{
        Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    server::platform::watch,
};

/// Usage is rounded up to this size, so that most turns of a connection leave the shared total unchanged.
const GRANULE: usize = 4 * 1024;

/// Flags for closing a connection: immediately, or after its commands in flight.
const CLOSE_NOW: usize = 1;
const CLOSE_AFTER_DRAIN: usize = 2;

/// The memory usage of all connections, and its limit.
#[derive(Debug)]
pub struct ClientMemory {
    limit: usize,
    total: AtomicUsize,
    accounts: Mutex<BTreeMap<u64, Arc<Account>>>,
    is_over_limit: watch::Sender<bool>,
    closed: AtomicU64,
}

/// The memory usage of one connection.
#[derive(Debug, Default)]
struct Account {
    held: AtomicUsize,
    /// 1 while the connection has output that the client has not read.
    is_sending: AtomicUsize,
    /// A combination of [`CLOSE_NOW`] and [`CLOSE_AFTER_DRAIN`], or 0.
    must_close: AtomicUsize,
    close_requested: Notify,
}

/// A connection's handle on the budget. Dropping it releases the connection's bytes.
#[derive(Debug)]
pub struct MemoryShare {
    memory: Arc<ClientMemory>,
    id: u64,
    account: Arc<Account>,
    is_over_limit: watch::Receiver<bool>,
}

impl ClientMemory {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            total: AtomicUsize::new(0),
            accounts: Mutex::default(),
            is_over_limit: watch::Sender::new(false),
            closed: AtomicU64::new(0),
        })
    }

    /// Returns the maximum size of one command, or of the values of one reply, in bytes. It leaves space for the copies
    /// made in transit.
    pub fn max_command_bytes(&self) -> usize {
        self.limit / 8
    }

    /// Returns the bytes in use, and the limit.
    pub fn held(&self) -> (usize, usize) {
        (self.total.load(Ordering::Relaxed), self.limit)
    }

    /// Returns the number of connections closed to free memory.
    pub fn closed(&self) -> u64 {
        self.closed.load(Ordering::Relaxed)
    }

    /// Returns the bytes that a connection uses.
    pub fn held_by(&self, id: u64) -> usize {
        self.accounts.lock().get(&id).map_or(0, |account| account.held.load(Ordering::Relaxed))
    }

    /// Makes a connection close once its commands in flight have their replies.
    pub fn request_close(&self, id: u64) {
        if let Some(account) = self.accounts.lock().get(&id) {
            account.must_close.fetch_or(CLOSE_AFTER_DRAIN, Ordering::SeqCst);
            account.close_requested.notify_one();
        }
    }

    /// Registers a new connection.
    pub fn open(self: &Arc<Self>, id: u64) -> MemoryShare {
        let account = Arc::new(Account::default());
        self.accounts.lock().insert(id, account.clone());
        MemoryShare {
            memory: self.clone(),
            id,
            account,
            is_over_limit: self.is_over_limit.subscribe(),
        }
    }

    /// Notifies the connections if usage has crossed the limit in either direction.
    fn publish_state(&self) {
        let is_over_limit = || self.total.load(Ordering::SeqCst) > self.limit;
        if is_over_limit() != *self.is_over_limit.borrow() {
            // Check again under the channel's lock, so that the last caller publishes the current state.
            self.is_over_limit.send_if_modified(|published| {
                std::mem::replace(published, is_over_limit()) != *published
            });
        }
    }

    /// Closes as many connections as it takes to get back within the limit.
    fn evict(&self) {
        if self.total.load(Ordering::SeqCst) <= self.limit {
            return;
        }
        let accounts = self.accounts.lock();
        let mut others: Vec<_> =
            accounts.values().filter(|account| !account.must_close()).collect();
        let held = |account: &Arc<Account>| account.held.load(Ordering::SeqCst);
        // Exclude connections that are closing or have just closed, whose bytes may still be in the total.
        let mut remaining: usize = others.iter().map(|account| held(account)).sum();
        // Only large senders count as stuck. Closing a small one frees little, and it may just be in the middle of a
        // write.
        let average = remaining / others.len().max(1);
        others.sort_by_key(|account| {
            let held = held(account);
            let is_stuck = account.is_sending.load(Ordering::Relaxed) == 1 && held >= average;
            (is_stuck, held)
        });
        let mut closed = 0;
        while remaining > self.limit
            && let Some(account) = others.pop()
        {
            remaining = remaining.saturating_sub(held(account));
            account.must_close.fetch_or(CLOSE_NOW, Ordering::SeqCst);
            account.close_requested.notify_one();
            closed += 1;
        }
        if closed > 0 {
            self.closed.fetch_add(closed, Ordering::Relaxed);
            warn!(
                cause = "client memory",
                closed,
                limit = self.limit,
                "client buffers exceed --max-client-memory; closing the largest connections"
            );
        }
    }
}

impl Account {
    fn must_close(&self) -> bool {
        self.must_close.load(Ordering::SeqCst) & CLOSE_NOW != 0
    }
}

impl MemoryShare {
    /// Sets the connection's usage to `bytes`.
    pub fn set_usage(&self, bytes: usize) {
        let bytes = bytes.next_multiple_of(GRANULE);
        // Only this connection writes the value.
        let before = self.account.held.load(Ordering::Relaxed);
        if bytes == before {
            return;
        }
        self.account.held.store(bytes, Ordering::SeqCst);
        if bytes > before {
            self.memory.total.fetch_add(bytes - before, Ordering::SeqCst);
        } else {
            self.memory.total.fetch_sub(before - bytes, Ordering::SeqCst);
        }
        self.memory.evict();
        self.memory.publish_state();
    }

    /// Records whether the connection has output that the client has not read.
    pub fn set_sending(&self, is_sending: bool) {
        self.account.is_sending.store(is_sending.into(), Ordering::Relaxed);
    }

    /// Returns whether usage is above the limit, in which case no command may start.
    pub fn is_over_limit(&self) -> bool {
        *self.is_over_limit.borrow()
    }

    /// Waits until usage is within the limit, or the connection must close.
    pub async fn wait_for_capacity(&mut self) {
        let (close_requested, is_over_limit) =
            (&self.account.close_requested, &mut self.is_over_limit);
        tokio::select! {
            biased;
            () = close_requested.notified() => close_requested.notify_one(),
            // Cannot fail: this share keeps the sender alive.
            _ = is_over_limit.wait_for(|is_over_limit| !is_over_limit) => {}
        }
    }

    /// Waits until the connection must close or, if `is_over_limit`, until usage is within the limit. Returns
    /// immediately if the connection is already closing.
    pub async fn wait_for_capacity_or_close(&mut self, is_over_limit: bool) {
        if self.is_closing() {
            return;
        }
        if is_over_limit { self.wait_for_capacity().await } else { self.close_requested().await }
    }

    /// Waits until the connection must close, immediately or after draining.
    pub async fn close_requested(&self) {
        self.account.close_requested.notified().await;
        if self.must_close() {
            // Restore the permit for the next caller.
            self.account.close_requested.notify_one();
        }
    }

    /// Returns whether the connection must close immediately.
    pub fn must_close(&self) -> bool {
        self.account.must_close()
    }

    /// Returns whether the connection must close, immediately or after draining.
    pub fn is_closing(&self) -> bool {
        self.account.must_close.load(Ordering::SeqCst) != 0
    }

    /// Returns whether the connection must stop executing commands, and close after those in flight.
    pub fn must_drain(&self) -> bool {
        self.account.must_close.load(Ordering::SeqCst) & CLOSE_AFTER_DRAIN != 0
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.memory.accounts.lock().remove(&self.id);
        self.set_usage(0);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn has_to_wait(share: &mut MemoryShare) -> bool {
        let wait = std::pin::pin!(share.wait_for_capacity());
        wait.poll(&mut Context::from_waker(Waker::noop())) == Poll::Pending
    }

    #[test]
    fn eviction_prefers_large_connections_that_do_not_read() {
        let memory = ClientMemory::new(100 * GRANULE);
        let mut shares: Vec<MemoryShare> = (0..4).map(|id| memory.open(id)).collect();
        for (share, granules) in shares.iter().zip([30, 10, 28, 32]) {
            share.set_usage(granules * GRANULE);
        }
        assert!(!shares[0].is_over_limit() && !has_to_wait(&mut shares[0]));
        shares[1].set_sending(true);
        shares[2].set_sending(true);
        shares[1].set_usage(11 * GRANULE);
        let closing: Vec<bool> = shares.iter().map(MemoryShare::must_close).collect();
        assert_eq!(closing, [false, false, true, false]);
        assert!(shares[0].is_over_limit() && has_to_wait(&mut shares[0]));
        assert!(!has_to_wait(&mut shares[2]), "an evicted connection does not wait");
        // The evicted connection still counts in the total, but no other is closed because of it.
        shares[3].set_usage(33 * GRANULE);
        assert_eq!(memory.closed(), 1);
        drop(shares.remove(2));
        assert!(!shares[0].is_over_limit() && !has_to_wait(&mut shares[0]));
        assert_eq!(memory.held().0, 74 * GRANULE);
        // With no stuck connection, the largest is closed, even if it is the one that grew.
        shares[1].set_sending(false);
        shares[2].set_usage(60 * GRANULE);
        assert!(shares[2].must_close() && memory.closed() == 2);
        drop(shares);
        assert_eq!(memory.held().0, 0);
    }

    #[test]
    fn small_sending_connection_is_not_evicted() {
        let memory = ClientMemory::new(10 * GRANULE);
        let shares: Vec<MemoryShare> = (0..2).map(|id| memory.open(id)).collect();
        shares[0].set_sending(true);
        shares[0].set_usage(GRANULE);
        shares[1].set_usage(10 * GRANULE);
        assert!(!shares[0].must_close() && shares[1].must_close());
    }

    #[test]
    fn connection_above_the_entire_limit_is_evicted() {
        let memory = ClientMemory::new(GRANULE);
        let share = memory.open(1);
        share.set_usage(1);
        assert!(!share.must_close());
        share.set_usage(GRANULE + 1);
        assert!(share.must_close());
    }

    /// Otherwise a killed client that does not read would stay connected, if it was waiting for a reply at the time.
    #[test]
    fn close_request_is_seen_by_every_wait() {
        let memory = ClientMemory::new(GRANULE);
        let mut share = memory.open(1);
        memory.request_close(1);
        let mut is_ready = || {
            let wait = std::pin::pin!(share.wait_for_capacity_or_close(false));
            wait.poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        assert!(is_ready() && is_ready());
    }
}
