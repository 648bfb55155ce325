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
    mut seen: Vec<CompletedVersion<V>>,
    mut begun: Vec<StartedOperation<V>>,
) -> Option<(StartedOperation<V>, CompletedVersion<V>)> {
    seen.sort_unstable();
    begun.sort_unstable_by_key(|begun| (begun.at, begun.place));
    let mut seen = seen.into_iter().peekable();
    let mut newest: Option<CompletedVersion<V>> = None;
    for begun in begun {
        while let Some(next) = seen.next_if(|(at, _, _)| *at < begun.at) {
            if newest.as_ref().is_none_or(|(_, version, _)| next.1 > *version) {
                newest = Some(next);
            }
        }
        let Some(newest) = &newest else { continue };
        let is_older = if begun.is_write {
            begun.version.as_ref() <= Some(&newest.1)
        } else {
            begun.version.as_ref() < Some(&newest.1)
        };
        if is_older {
            return Some((begun, newest.clone()));
        }
    }
    None
}

released_names!(order);

#[cfg(test)]
mod tests {
    use super::*;

    fn begun(at: u64, version: Option<u32>, is_write: bool) -> StartedOperation<u32> {
        StartedOperation { at, version, place: 9, is_write }
    }

    #[test]
    fn overtaken_finds_later_operations_with_older_versions() {
        let seen = || vec![(5, 2, 0), (3, 1, 1)];
        let is_stale = |begun| overtaken(seen(), vec![begun]).is_some();
        assert!(is_stale(begun(6, Some(1), false)));
        assert!(is_stale(begun(6, None, false)), "an absent value is older than any version");
        assert!(!is_stale(begun(6, Some(2), false)), "a read may return an equal version");
        assert!(is_stale(begun(6, Some(2), true)), "a write must have a newer version");
        assert!(!is_stale(begun(5, Some(1), false)), "the operations are concurrent");
        assert!(!is_stale(begun(4, Some(1), false)));
        assert!(is_stale(begun(4, Some(0), false)));
    }
}
