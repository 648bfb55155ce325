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
const PIECE: usize = 4 * 1024;

/// Flags for closing a connection: immediately, or after its commands in flight.
const NOW: usize = 1;
const SOON: usize = 2;

/// The memory usage of all connections, and its limit.
#[derive(Debug)]
pub struct ClientMemory {
    bound: usize,
    total: AtomicUsize,
    accounts: Mutex<BTreeMap<u64, Arc<Account>>>,
    is_over: watch::Sender<bool>,
    closed: AtomicU64,
}

/// The memory usage of one connection.
#[derive(Debug, Default)]
struct Account {
    held: AtomicUsize,
    /// 1 while the connection has output that the client has not read.
    is_sending: AtomicUsize,
    /// A combination of [`CLOSE_NOW`] and [`CLOSE_AFTER_DRAIN`], or 0.
    has_to_end: AtomicUsize,
    end: Notify,
}

/// A connection's handle on the budget. Dropping it releases the connection's bytes.
#[derive(Debug)]
pub struct Share {
    memory: Arc<ClientMemory>,
    number: u64,
    account: Arc<Account>,
    is_over: watch::Receiver<bool>,
}

impl ClientMemory {
    /// Creates a budget of `limit` bytes.
    pub fn new(bound: usize) -> Arc<Self> {
        Arc::new(Self {
            bound,
            total: AtomicUsize::new(0),
            accounts: Mutex::default(),
            is_over: watch::Sender::new(false),
            closed: AtomicU64::new(0),
        })
    }

    /// Returns the maximum size of one command, or of the values of one reply, in bytes. It leaves space for the copies
    /// made in transit.
    pub fn most_of_a_command(&self) -> usize {
        self.bound / 8
    }

    /// Returns the bytes in use, and the limit.
    pub fn held(&self) -> (usize, usize) {
        (self.total.load(Ordering::Relaxed), self.bound)
    }

    /// Returns the number of connections closed to free memory.
    pub fn closed(&self) -> u64 {
        self.closed.load(Ordering::Relaxed)
    }

    /// Returns the bytes that a connection uses.
    pub fn held_by(&self, number: u64) -> usize {
        self.accounts.lock().get(&number).map_or(0, |it| it.held.load(Ordering::Relaxed))
    }

    /// Makes a connection close once its commands in flight have their replies.
    pub fn ask_to_end(&self, number: u64) {
        if let Some(account) = self.accounts.lock().get(&number) {
            account.has_to_end.fetch_or(SOON, Ordering::SeqCst);
            account.end.notify_one();
        }
    }

    /// Registers a new connection.
    pub fn open(self: &Arc<Self>, number: u64) -> Share {
        let account = Arc::new(Account::default());
        self.accounts.lock().insert(number, account.clone());
        Share { memory: self.clone(), number, account, is_over: self.is_over.subscribe() }
    }

    /// Notifies the connections if usage has crossed the limit in either direction.
    fn tell(&self) {
        let is_over = || self.total.load(Ordering::SeqCst) > self.bound;
        if is_over() != *self.is_over.borrow() {
            // Check again under the channel's lock, so that the last caller publishes the current state.
            self.is_over.send_if_modified(|told| std::mem::replace(told, is_over()) != *told);
        }
    }

    /// Closes as many connections as it takes to get back within the limit.
    fn relieve(&self) {
        if self.total.load(Ordering::SeqCst) <= self.bound {
            return;
        }
        let accounts = self.accounts.lock();
        let mut others: Vec<_> =
            accounts.values().filter(|account| !account.has_to_end()).collect();
        let held = |account: &Arc<Account>| account.held.load(Ordering::SeqCst);
        // Exclude connections that are closing or have just closed, whose bytes may still be in the total.
        let mut stays: usize = others.iter().map(|account| held(account)).sum();
        // Only large senders count as stuck. Closing a small one frees little, and it may just be in the middle of a
        // write.
        let average = stays / others.len().max(1);
        others.sort_by_key(|account| {
            let held = held(account);
            let is_stuck = account.is_sending.load(Ordering::Relaxed) == 1 && held >= average;
            (is_stuck, held)
        });
        let mut closed = 0;
        while stays > self.bound
            && let Some(account) = others.pop()
        {
            stays = stays.saturating_sub(held(account));
            account.has_to_end.fetch_or(NOW, Ordering::SeqCst);
            account.end.notify_one();
            closed += 1;
        }
        if closed > 0 {
            self.closed.fetch_add(closed, Ordering::Relaxed);
            warn!(
                cause = "client memory",
                closed,
                limit = self.bound,
                "client buffers exceed --max-client-memory; closing the largest connections"
            );
        }
    }
}

impl Account {
    fn has_to_end(&self) -> bool {
        self.has_to_end.load(Ordering::SeqCst) & NOW != 0
    }
}

impl Share {
    /// Sets the connection's usage to `bytes`.
    pub fn holds(&self, bytes: usize) {
        let bytes = bytes.next_multiple_of(PIECE);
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
        self.memory.relieve();
        self.memory.tell();
    }

    /// Records whether the connection has output that the client has not read.
    pub fn set_sending(&self, is_sending: bool) {
        self.account.is_sending.store(is_sending.into(), Ordering::Relaxed);
    }

    /// Returns whether usage is above the limit, in which case no command may start.
    pub fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    /// Waits until usage is within the limit, or the connection must close.
    pub async fn room(&mut self) {
        let (end, is_over) = (&self.account.end, &mut self.is_over);
        tokio::select! {
            biased;
            () = end.notified() => end.notify_one(),
            // Cannot fail: this share keeps the sender alive.
            _ = is_over.wait_for(|is_over| !is_over) => {}
        }
    }

    /// Waits until the connection must close or, if `is_over_limit`, until usage is within the limit. Returns
    /// immediately if the connection is already closing.
    pub async fn room_or_end(&mut self, is_over: bool) {
        if self.has_to_end_ever() {
            return;
        }
        if is_over { self.room().await } else { self.end().await }
    }

    /// Waits until the connection must close, immediately or after draining.
    pub async fn end(&self) {
        self.account.end.notified().await;
        if self.has_to_end() {
            // Restore the permit for the next caller.
            self.account.end.notify_one();
        }
    }

    /// Returns whether the connection must close immediately.
    pub fn has_to_end(&self) -> bool {
        self.account.has_to_end()
    }

    /// Returns whether the connection must close, immediately or after draining.
    pub fn has_to_end_ever(&self) -> bool {
        self.account.has_to_end.load(Ordering::SeqCst) != 0
    }

    /// Returns whether the connection must stop executing commands, and close after those in flight.
    pub fn has_to_end_soon(&self) -> bool {
        self.account.has_to_end.load(Ordering::SeqCst) & SOON != 0
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.memory.accounts.lock().remove(&self.number);
        self.holds(0);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn has_to_wait(share: &mut Share) -> bool {
        let room = std::pin::pin!(share.room());
        room.poll(&mut Context::from_waker(Waker::noop())) == Poll::Pending
    }

    #[test]
    fn those_that_hold_the_most_and_do_not_read_go_first_and_then_there_is_room() {
        let memory = ClientMemory::new(100 * PIECE);
        let mut shares: Vec<Share> = (0..4).map(|number| memory.open(number)).collect();
        for (share, pieces) in shares.iter().zip([30, 10, 28, 32]) {
            share.holds(pieces * PIECE);
        }
        assert!(!shares[0].is_over() && !has_to_wait(&mut shares[0]));
        shares[1].set_sending(true);
        shares[2].set_sending(true);
        shares[1].holds(11 * PIECE);
        let have_to_end: Vec<bool> = shares.iter().map(Share::has_to_end).collect();
        assert_eq!(have_to_end, [false, false, true, false]);
        assert!(shares[0].is_over() && has_to_wait(&mut shares[0]));
        assert!(!has_to_wait(&mut shares[2]), "an evicted connection does not wait");
        // The evicted connection still counts in the total, but no other is closed because of it.
        shares[3].holds(33 * PIECE);
        assert_eq!(memory.closed(), 1);
        drop(shares.remove(2));
        assert!(!shares[0].is_over() && !has_to_wait(&mut shares[0]));
        assert_eq!(memory.held().0, 74 * PIECE);
        // With no stuck connection, the largest is closed, even if it is the one that grew.
        shares[1].set_sending(false);
        shares[2].holds(60 * PIECE);
        assert!(shares[2].has_to_end() && memory.closed() == 2);
        drop(shares);
        assert_eq!(memory.held().0, 0);
    }

    #[test]
    fn one_that_holds_little_stays_while_something_is_sent_to_it() {
        let memory = ClientMemory::new(10 * PIECE);
        let shares: Vec<Share> = (0..2).map(|number| memory.open(number)).collect();
        shares[0].set_sending(true);
        shares[0].holds(PIECE);
        shares[1].holds(10 * PIECE);
        assert!(!shares[0].has_to_end() && shares[1].has_to_end());
    }

    #[test]
    fn one_that_holds_more_than_all_may_ends() {
        let memory = ClientMemory::new(PIECE);
        let share = memory.open(1);
        share.holds(1);
        assert!(!share.has_to_end());
        share.holds(PIECE + 1);
        assert!(share.has_to_end());
    }

    /// Otherwise a killed client that does not read would stay connected, if it was waiting for a reply at the time.
    #[test]
    fn who_has_to_end_knows_it_however_often_it_asks() {
        let memory = ClientMemory::new(PIECE);
        let mut share = memory.open(1);
        memory.ask_to_end(1);
        let mut is_told = || {
            let told = std::pin::pin!(share.room_or_end(false));
            told.poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        assert!(is_told() && is_told());
    }
}
