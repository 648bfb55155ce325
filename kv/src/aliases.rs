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
        pub use crate::core::{detector, env, message, record, ring, session as seen, shard, store, topology};
        pub use crate::node::{config, durability::recovery as recover, io::delivery, sync::{locks, queue}};
        pub mod clock { pub use crate::core::{clock::*, time::Timestamp}; }
        pub mod quorum { pub use crate::core::{quorum::*, ring::NodeSet}; }
        pub mod types { pub use crate::core::{time::Micros, types::*}; }
    } };
    (core) => { hidden! {
        pub mod exact { pub use crate::core::canonical::*; }
        pub mod seen { pub use crate::core::session::*; }
    } };
    (node) => { hidden! {
        pub mod commit { pub use crate::node::durability::group_commit::*; }
        pub mod delivery { pub use crate::node::io::delivery::*; }
        pub mod locks { pub use crate::node::sync::locks::*; }
        pub mod pulse { pub use crate::node::pause::detector::*; }
        pub mod queue { pub use crate::node::sync::queue::*; }
        pub mod recover { pub use crate::node::durability::recovery::*; }
    } };
}
