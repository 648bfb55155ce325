//! Released paths that differ from the layout of the source. Programs that use them keep compiling.
//!
//! A module that has any expands `released_names!` with its own path.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! released_names {
    (node) => {
        #[cfg(feature = "model")]
        pub use crate::model::{Exploration, Model};
        pub use crate::sim::{Sim, summary::Summary};
    };
    (scenario) => {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `location`")]
        pub mod place {
            pub use crate::input::scenario::location::*;
        }
    };
}
