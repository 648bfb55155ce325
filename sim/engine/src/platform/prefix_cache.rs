//! The place in which runs of programs keep the work that later runs can share.

use std::{
    any::Any,
    sync::{Arc, Mutex, PoisonError},
};

/// A cache whose contents only the supervisor knows. They end with its last clone.
#[derive(Clone, Default)]
pub struct PrefixCache(Arc<Mutex<Option<Arc<dyn Any + Send + Sync>>>>);

impl PrefixCache {
    /// Returns its contents, which the first call creates.
    ///
    /// # Panics
    ///
    /// Panics if an earlier call had another type.
    pub fn contents<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let contents = slot.get_or_insert_with(|| Arc::new(T::default())).clone();
        contents.downcast().expect("a cache has one type")
    }
}

/// The part of a run that a cache holds.
#[derive(Clone, Copy, PartialEq)]
pub enum CacheScope {
    /// Seeds differ from their first request on.
    Boot,
    EntireRun,
}

/// A run's use of a cache.
#[derive(Clone)]
pub struct CacheAccess {
    pub cache: PrefixCache,
    pub scope: CacheScope,
}
