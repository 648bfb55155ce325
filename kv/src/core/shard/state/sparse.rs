//! Lazily allocated per-slot state, for values that most slots leave at their default.

use std::{
    hash::{Hash, Hasher},
    ops::{Deref, DerefMut},
};

/// A type with a constant default value.
pub(crate) trait ConstDefault: Clone + 'static {
    /// The default value.
    const DEFAULT: &Self;
}

/// A value that is allocated only when first modified, because one step may create thousands of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sparse<T>(Option<Box<T>>);

impl<T: ConstDefault> Deref for Sparse<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::DEFAULT)
    }
}

impl<T: ConstDefault> DerefMut for Sparse<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_with(|| Box::new(T::DEFAULT.clone()))
    }
}

impl<T: ConstDefault + PartialEq> PartialEq for Sparse<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: ConstDefault + Eq> Eq for Sparse<T> {}

impl<T: ConstDefault + Hash> Hash for Sparse<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}
