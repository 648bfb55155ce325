//! A limit on the number of open connections.

use std::sync::Arc;

use crate::node::sync::ordered::OrderedMutex;

/// The number of open connections of one kind, which never exceeds its maximum.
#[derive(Debug)]
pub struct ConnectionLimit {
    max: usize,
    open: Arc<OrderedMutex<usize>>,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub struct Permit(Arc<OrderedMutex<usize>>);

impl ConnectionLimit {
    pub fn new(max: usize) -> Self {
        Self { max, open: Arc::default() }
    }

    /// Admits a connection, unless the limit is reached.
    pub fn try_acquire(&self) -> Option<Permit> {
        let mut open = self.open.lock();
        if *open >= self.max {
            return None;
        }
        *open += 1;
        Some(Permit(self.open.clone()))
    }

    pub fn open(&self) -> usize {
        *self.open.lock()
    }

    pub fn is_reached(&self) -> bool {
        self.open() >= self.max
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *self.0.lock() -= 1;
    }
}
