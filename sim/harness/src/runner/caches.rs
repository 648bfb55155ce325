//! The prefix caches of a search, one for each family of runs that share a boot.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use sim_engine::{
    platform::prefix_cache::PrefixCache,
    util::{interrupt, text::print_stderr},
};

/// The number of families that have a cache. The last seeds of one overlap the first of the next. The aged runs count as the
/// third, which has the highest seed and so stays.
const MAX_FAMILIES: usize = 3;

#[derive(Default)]
struct State {
    is_off: bool,
    by_boot_seed: BTreeMap<Option<u64>, PrefixCache>,
}

#[derive(Default)]
pub struct Caches(Mutex<State>);

impl Caches {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cache of the runs with this boot, unless caches are off. It may replace that of the earliest family.
    pub(super) fn of_family(&self, boot_seed: Option<u64>) -> Option<PrefixCache> {
        let State { is_off, by_boot_seed } = &mut *self.state();
        if *is_off {
            return None;
        }

        if by_boot_seed.len() == MAX_FAMILIES && !by_boot_seed.contains_key(&boot_seed) {
            by_boot_seed.pop_first();
        }
        Some(by_boot_seed.entry(boot_seed).or_default().clone())
    }

    /// Drops all caches for good.
    pub fn turn_off(&self) {
        let mut state = self.state();
        state.is_off = true;

        // A run that a signal has cancelled differs too, which is no news.
        if !std::mem::take(&mut state.by_boot_seed).is_empty() && interrupt::received().is_none() {
            print_stderr(
                "The prefix cache is turned off, because a run differs from its cold start.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn fourth_family_evicts_the_first_and_a_difference_evicts_all() {
        let caches = Caches::default();
        let contents = [0, 16, u64::MAX, 32]
            .map(|seed| Arc::downgrade(&caches.of_family(Some(seed)).unwrap().contents::<u8>()));
        let held = || contents.each_ref().map(|it| it.upgrade().is_some());
        assert_eq!(held(), [false, true, true, true]);

        caches.turn_off();
        assert_eq!(held(), [false; 4]);
        assert!(caches.of_family(Some(32)).is_none());
    }
}
