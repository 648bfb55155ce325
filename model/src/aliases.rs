//! Released names of modules and items that have been renamed. Programs that use them keep compiling.
//!
//! The aliases are hidden from the documentation. A module that has any expands `released_names!` with its own path.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! hidden {
    ($($item:item)*) => {
        $(#[doc(hidden)] #[deprecated(note = "renamed; see src/aliases.rs")] #[allow(deprecated)] $item)*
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
    (actor) => { hidden! {
        pub use self::ActorMessage as Said;
    } };
    (replay) => { hidden! {
        pub use self::unsupported_reason as why_not;
    } };
    (trace) => { hidden! {
        pub use self::MismatchReason as Why;
    } };
    (world) => { hidden! {
        pub use self::PlannedRequest as Ask;
        pub use self::is_handover_message as hands_over;
        pub mod react { pub use crate::world::transition::*; }
    } };
}

/// Methods, which forward to their current names.
#[rustfmt::skip]
mod methods {
    impl crate::world::ClusterModel { hidden! {
        pub fn buries(self) -> Self { self.forbids_resurrection() }
        pub fn without_forgetting(self) -> Self { self.without_pruning() }
    } }
}
