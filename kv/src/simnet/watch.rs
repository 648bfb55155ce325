//! A deterministic replacement for `tokio::sync::watch`, which wakes receivers in an order that does not depend on the
//! run's seed.

use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

#[cfg(loom)]
use loom::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
#[cfg(not(loom))]
use std::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    version: u64,
    is_closed: bool,
    waiting: Vec<Waker>,
}

/// The sending half of a watch channel.
pub struct Sender<T>(Arc<Shared<T>>);

/// The receiving half of a watch channel.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The error returned when the sender has been dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecvError(());

impl fmt::Display for RecvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("channel closed")
    }
}

impl std::error::Error for RecvError {}

/// Creates a watch channel with an initial value.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Shared<T> {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock is not poisoned")
    }

    fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().expect("lock is not poisoned")
    }

    fn wake(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl<T> Sender<T> {
    /// Creates a sender without receivers.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared { value: RwLock::new(value), state: Mutex::default() }))
    }

    /// Creates a receiver that sees changes from now on.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: self.0.clone(), seen: self.0.state().version }
    }

    /// Borrows the current value.
    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.0.borrow()
    }

    /// Modifies the value, and notifies the receivers if `change` returns true.
    pub fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let is_new = change(&mut self.0.value.write().expect("lock is not poisoned"));
        if is_new {
            self.0.wake(|state| state.version += 1);
        }
        is_new
    }

    /// Modifies the value, and notifies the receivers.
    pub fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            change(value);
            true
        });
    }

    /// Replaces the value, notifies the receivers, and returns the previous value.
    pub fn send_replace(&self, with: T) -> T {
        let mut before = with;
        self.send_modify(|value| std::mem::swap(value, &mut before));
        before
    }
}

impl<T: fmt::Debug> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: fmt::Debug> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.wake(|state| state.is_closed = true);
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), seen: self.seen }
    }
}

impl<T> Receiver<T> {
    /// Borrows the current value.
    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.shared.borrow()
    }

    /// Borrows the current value, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.borrow();
        self.seen = self.shared.state().version;
        value
    }

    /// Waits for a change that this receiver has not seen.
    ///
    /// # Errors
    ///
    /// Fails if the sender has been dropped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        poll_fn(|cx| {
            let mut state = self.shared.state();
            if state.version != self.seen {
                self.seen = state.version;
                return Poll::Ready(Ok(()));
            }
            if state.is_closed {
                return Poll::Ready(Err(RecvError(())));
            }
            state.waiting.push(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Waits until the value satisfies the predicate.
    ///
    /// # Errors
    ///
    /// Fails if the sender is dropped first.
    pub async fn wait_for(
        &mut self,
        mut predicate: impl FnMut(&T) -> bool,
    ) -> Result<RwLockReadGuard<'_, T>, RecvError> {
        while !predicate(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(self.shared.borrow())
    }
}
