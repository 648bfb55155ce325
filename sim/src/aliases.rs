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
        pub mod answers { pub use crate::invariants::quorum_durability::{*, QuorumDurability as Answers}; }
        #[cfg(madsim)] pub mod bench { pub use crate::commands::bench::*; }
        pub mod bytes { pub use crate::generate::from_bytes::*; }
        pub mod check {
            pub use crate::judge::*;
            pub mod p0 { pub use crate::properties::read_validity::*; }
            pub mod p1 { pub use crate::properties::convergence::*; }
            pub mod p10 { pub use crate::properties::durability::*; }
            pub mod p11 { pub use crate::properties::no_resurrection::*; }
            pub mod p13 { pub use crate::properties::consistency::linearizability::*; }
            pub mod p14 { pub use crate::properties::clock_causality::*; }
            pub mod p16 { pub use crate::properties::no_delayed_writes::*; }
            pub mod p17 { pub use crate::properties::expiry::*; }
            pub mod p18 { pub use crate::properties::scan_completeness::*; }
            pub mod p3 { pub use crate::properties::consistency::quorum_visibility::*; }
            pub mod p4 { pub use crate::properties::consistency::monotonic_reads::*; }
            pub mod p5 { pub use crate::properties::indeterminate_writes::*; }
            pub mod p6 { pub use crate::properties::consistency::write_order::*; }
            pub mod p7 { pub use crate::properties::consistency::session_guarantees::*; }
            pub mod p8 { pub use crate::properties::consistency::one_all_overlap::*; }
            pub mod p9 { pub use crate::properties::unique_versions::*; }
            pub mod property { pub use crate::properties::*; }
        }
        pub mod cost { pub use crate::commands::traffic::*; }
        pub mod disk { pub use crate::adapter::disk::*; }
        pub mod entries { pub use crate::system::journal_view::{*, stored_or_purged as had, stored_durably as had_it}; }
        pub mod evidence { pub use crate::properties::evidence::*; }
        pub mod failed { pub use crate::commands::failed_seeds::*; }
        pub mod files { pub use crate::scenario::file::*; }
        pub mod full { pub use crate::servers::*; }
        pub mod fuzz { pub use crate::commands::fuzz::*; }
        pub mod gates { pub use crate::coverage::*; }
        pub mod hints { pub use crate::invariants::hints::*; }
        pub mod history { pub use crate::system::history::*; }
        pub mod hunt { pub use crate::commands::hunt::*; }
        pub mod journal { pub use crate::adapter::journal::{*, journals_equivalent as says_the_same}; }
        pub mod owners { pub use crate::invariants::ownership::*; }
        pub mod ports { pub use crate::adapter::ports::*; }
        pub mod rings { pub use crate::invariants::ring_history::*; }
        pub mod run { pub use crate::runner::nodes::*; }
        pub mod shown { pub use crate::text::versions::{*, format_version as shown}; }
        pub mod shrink { pub use crate::commands::shrink::*; }
        pub mod store { pub use crate::system::*; }
        pub mod swarm { pub use crate::generate::*; }
        pub mod texts { pub use crate::text::as_text::*; }
        pub mod trace { pub use crate::system::trace::{*, TraceStep as Moved, trace_steps as moves}; }
        pub mod watch { pub use crate::invariants::*; }
        pub mod world { pub use crate::runner::*; }
    } };
}

/// Methods, which forward to their current names.
#[rustfmt::skip]
mod methods {
    impl crate::invariants::quorum_durability::QuorumDurability { hidden! {
        pub fn moved(&mut self, hosts: &harness::world::host::Hosts<crate::system::Store>, is_purged: &dyn Fn(&kv::core::types::Key, kv::core::record::Version) -> bool, ring: &kv::core::ring::Ring) -> Result<(), harness::violation::Violation> { self.ring_decided(hosts, is_purged, ring) }
    } }
    impl crate::properties::no_resurrection::Collected { hidden! {
        pub fn rose(&mut self, at_us: u64, slot: kv::core::types::Slot, horizon: kv::core::time::Timestamp) { self.record_horizon(at_us, slot, horizon) }
    } }
}
