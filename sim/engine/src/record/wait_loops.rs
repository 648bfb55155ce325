//! The loops in which programs wait for each other without a system call, and count meanwhile.
//!
//! A run meets such a loop at a moment that depends on real time, so it is abandoned. Its next attempt knows the loop from the start.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The maximum number of loops of a run. Each may cost an attempt.
pub const MAX_WAIT_LOOPS: usize = 16;

/// The lines that describe the loops which a run knows. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct WaitLoops(Arc<Mutex<Vec<String>>>);

impl WaitLoops {
    fn of(lines: Vec<String>) -> Self {
        Self(Arc::new(Mutex::new(lines)))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the lines.
    pub fn lines(&self) -> Vec<String> {
        self.lock().clone()
    }

    /// Adds a line, unless it is known or there are too many. If this returns true, the attempt must end.
    pub fn learn(&self, line: String) -> bool {
        let mut lines = self.lock();
        let is_new = lines.len() < MAX_WAIT_LOOPS && !lines.contains(&line);
        if is_new {
            lines.push(line);
        }
        is_new
    }

    /// Repeats an attempt until it learns no further loop, and returns that result.
    pub fn attempt<T>(&self, mut attempt: impl FnMut() -> T) -> T {
        loop {
            let known = self.lock().len();
            let result = attempt();
            if self.lock().len() == known {
                return result;
            }
        }
    }

    /// Returns a list with the same lines, which grows by itself.
    pub fn fork(&self) -> Self {
        Self::of(self.lines())
    }

    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }
}

pub fn serialize<S: Serializer>(loops: &WaitLoops, target: S) -> Result<S::Ok, S::Error> {
    loops.lines().serialize(target)
}

pub fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<WaitLoops, D::Error> {
    Vec::deserialize(source).map(WaitLoops::of)
}
