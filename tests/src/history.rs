//! History checker for a key with a single writer, which always uses the same coordinator, at QUORUM or LINEARIZABLE.
//! (For writes at ONE, it applies to QUORUM reads once anti-entropy has run.)
//!
//! Such writes have increasing versions. So a QUORUM read that starts after an acknowledged write returns that value or
//! a later one (P3), never that of a failed write (P0); and QUORUM reads never go back (P4, P5).

/// A read that violates a consistency guarantee.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The value is stale or was never written.
    #[error("read returned {found:?}, which contradicts {history:?}")]
    Read {
        /// The value that the read returned.
        found: Option<u64>,
        /// The client's history at that time.
        history: History,
    },
    /// The value had not been written yet.
    #[error("read returned {0:?} before it was written")]
    Early(Option<u64>),
}

/// The history of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The newest value that was acknowledged or read.
    known: Option<u64>,
    /// Values of later indeterminate writes, oldest first.
    unknown: Vec<u64>,
}

impl History {
    /// Records an acknowledged write.
    pub fn written(&mut self, value: u64) {
        self.known = Some(value);
        self.unknown.clear();
    }

    /// Records an indeterminate write: one that got TIMEOUT or no reply.
    pub fn perhaps_written(&mut self, value: u64) {
        self.unknown.push(value);
    }

    /// Checks and records a read that started after all recorded operations ended.
    ///
    /// # Errors
    ///
    /// The value is stale or was never written.
    pub fn read(&mut self, found: Option<u64>) -> Result<(), Violation> {
        if found == self.known {
            return Ok(());
        }
        let Some(index) = found.and_then(|v| self.unknown.iter().position(|u| *u == v)) else {
            return Err(Violation::Read { found, history: self.clone() });
        };
        self.known = found;
        self.unknown.drain(..=index);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(ok: Option<u64>, unknown: &[u64]) -> History {
        let mut history = History::default();
        if let Some(value) = ok {
            history.written(value);
        }
        for value in unknown.iter() {
            history.perhaps_written(*value);
        }
        history
    }

    #[test]
    fn read_returns_last_acknowledged_or_later_indeterminate_write() {
        for (found, is_valid) in
            [(None, false), (Some(1), false), (Some(2), true), (Some(3), true), (Some(4), true)]
        {
            let mut history = history(Some(2), &[3, 4]);
            assert_eq!(history.read(found).is_ok(), is_valid, "{found:?}");
        }
        assert!(history(None, &[1]).read(None).is_ok());
        assert!(history(None, &[]).read(Some(1)).is_err(), "never written");
    }

    #[test]
    fn reads_are_monotonic() {
        let mut history = history(Some(1), &[2, 3, 4]);
        history.read(Some(3)).unwrap();
        assert!(history.clone().read(Some(1)).is_err());
        assert!(history.clone().read(Some(2)).is_err());
        assert!(history.clone().read(Some(3)).is_ok());
        assert!(history.read(Some(4)).is_ok());
    }

    #[test]
    fn acknowledged_write_supersedes_earlier_indeterminate_writes() {
        let mut history = history(Some(1), &[2]);
        history.written(3);
        assert!(history.clone().read(Some(2)).is_err());
        assert!(history.read(Some(3)).is_ok());
    }
}
