//! The ring on which the initial members of the node simulation start.

use std::cell::Cell;

use kv::core::ring::Ring;

use crate::scenario::{Cluster, Tuning};

thread_local! {
    /// The harness requests the first ring while it creates a run, from a scenario without tuning. So this part of the
    /// tuning cannot be applied afterwards, as the others are.
    static SPREADS_TOKENS: Cell<bool> = const { Cell::new(false) };
}

/// Calls `create_run`, whose run gets the first ring that `tuning` selects.
pub(crate) fn with_tuning<T>(tuning: &Tuning, create_run: impl FnOnce() -> T) -> T {
    /// Restores the default when it is dropped, even after a panic.
    struct Restore;
    impl Drop for Restore {
        fn drop(&mut self) {
            SPREADS_TOKENS.set(false);
        }
    }

    let _restore = Restore;
    SPREADS_TOKENS.set(tuning.spread_tokens);
    create_run()
}

/// Forms the first ring of a cluster.
pub(super) fn of(cluster: &Cluster) -> Ring {
    let addresses: Vec<String> = (1..=cluster.nodes).map(|n| format!("node{n}:1")).collect();
    let ring = Ring::form(&addresses, cluster.replication, cluster.slots)
        .and_then(|ring| ring.with_limits(cluster.config.limits))
        .expect("the cluster was validated when the scenario was parsed");
    if SPREADS_TOKENS.get() { ring.with_spread_tokens() } else { ring }
}
