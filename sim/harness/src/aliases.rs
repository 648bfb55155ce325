//! Released names of modules that have been renamed. Programs that use them keep compiling.
//!
//! The aliases are hidden from the documentation. A module that has any expands `released_names!` with its own path.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! released_names {
    (scenario) => {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `location`")]
        pub mod place {
            pub use crate::scenario::location::*;
        }
    };
}
