//! Real-time order check: an operation must observe everything that completed before it started.

/// A version that all later operations must observe: the completion time, the version, and the operation's index.
pub type CompletedVersion<V> = (u64, V, usize);

/// An operation to check against those that completed before it started.
#[derive(Clone, Debug)]
pub struct StartedOperation<V> {
    /// The invocation time.
    pub at: u64,
    /// The version that the operation wrote or read. `None` if a read found nothing.
    pub version: Option<V>,
    /// The operation's index in the history.
    pub place: usize,
    /// Whether the version must be strictly newer than all earlier ones. A read may return an equal version.
    pub is_write: bool,
}

/// Finds a stale operation: one that started after a newer version was observed. Returns it with that observation.
///
/// Sorts both lists by time, and sweeps them while tracking the newest version so far. O(n log n).
pub fn overtaken<V: Ord + Clone>(
    mut completed: Vec<CompletedVersion<V>>,
    mut started: Vec<StartedOperation<V>>,
) -> Option<(StartedOperation<V>, CompletedVersion<V>)> {
    completed.sort_unstable();
    started.sort_unstable_by_key(|operation| (operation.at, operation.place));

    let mut completed = completed.into_iter().peekable();
    let mut newest: Option<CompletedVersion<V>> = None;
    for operation in started {
        // A completion at the time of the invocation is concurrent with it, and does not count.
        while let Some((at, version, index)) = completed.next_if(|(at, _, _)| *at < operation.at) {
            if newest.as_ref().is_none_or(|(_, newest_version, _)| version > *newest_version) {
                newest = Some((at, version, index));
            }
        }

        let Some(observation @ (_, newest_version, _)) = &newest else { continue };
        let is_stale = if operation.is_write {
            operation.version.as_ref() <= Some(newest_version)
        } else {
            operation.version.as_ref() < Some(newest_version)
        };
        if is_stale {
            return Some((operation, observation.clone()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(at: u64, version: Option<u32>, is_write: bool) -> StartedOperation<u32> {
        StartedOperation { at, version, place: 9, is_write }
    }

    #[test]
    fn overtaken_finds_later_operations_with_older_versions() {
        let completed = || vec![(5, 2, 0), (3, 1, 1)];
        let is_stale = |started| overtaken(completed(), vec![started]).is_some();

        assert!(is_stale(started(6, Some(1), false)));
        assert!(is_stale(started(6, None, false)), "an absent value is older than any version");
        assert!(!is_stale(started(6, Some(2), false)), "a read may return an equal version");
        assert!(is_stale(started(6, Some(2), true)), "a write must have a newer version");
        assert!(!is_stale(started(5, Some(1), false)), "the operations are concurrent");
        assert!(!is_stale(started(4, Some(1), false)));
        assert!(is_stale(started(4, Some(0), false)));
    }
}
