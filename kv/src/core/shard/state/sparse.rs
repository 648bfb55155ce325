//! State that few of many slots have.

use std::{
    hash::{Hash, Hasher},
    ops::{Deref, DerefMut},
};

/// What has a value that it nearly always has.
pub(crate) trait Usual: Clone + 'static {
    /// That value.
    const USUAL: &Self;
}

/// A value that takes no room until it is changed: one step may add thousands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sparse<T>(Option<Box<T>>);

impl<T: Usual> Deref for Sparse<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::USUAL)
    }
}

impl<T: Usual> DerefMut for Sparse<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_with(|| Box::new(T::USUAL.clone()))
    }
}

impl<T: Usual + PartialEq> PartialEq for Sparse<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Usual + Eq> Eq for Sparse<T> {}

impl<T: Usual + Hash> Hash for Sparse<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}
