//! Released names of modules and items that have been renamed. Programs that use them keep compiling.
//!
//! The aliases are hidden from the documentation. A module that has any expands `released_names!` with its own path.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! hidden {
    ($($item:item)*) => {
        $(#[doc(hidden)] #[deprecated(note = "renamed; see src/aliases.rs")] $item)*
    };
}

#[rustfmt::skip]
macro_rules! released_names {
    (crate) => { hidden! {
        pub mod convergence { pub use crate::models::convergence::*; }
        pub mod expiry { pub use crate::models::expiry::*; }
        pub mod hints { pub use crate::models::hints::*; }
        pub mod paxos { pub use crate::models::paxos::*; }
        pub mod put_get { pub use crate::models::put_get::*; }
        pub mod quorum { pub use crate::models::quorum::*; }
        pub mod register { pub use crate::models::register::*; }
        pub mod restart { pub use crate::models::restart::*; }
        pub mod ring_change { pub use crate::models::ring_change::*; }
        pub mod session { pub use crate::models::session::*; }
        pub mod tombstones { pub use crate::models::tombstones::*; }
    } };
}
