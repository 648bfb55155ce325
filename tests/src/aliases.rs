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
    (cluster) => { hidden! {
        pub use self::consecutive_ports as ports_in_a_row;
    } };
    (history) => { hidden! {
        pub use self::Violation as Broken;
    } };
    (kills) => { hidden! {
        pub use self::restart_nodes as start_again;
    } };
    (process) => { hidden! {
        pub use self::TEST_TIMEOUT as PATIENCE;
    } };
    (rings) => { hidden! {
        pub use self::assert_filled as has_all;
        pub use self::wait_for_members as has_members;
        pub use self::wait_until_ready as serves;
    } };
}

/// Methods, which forward to their current names.
#[rustfmt::skip]
mod methods {
    impl crate::load::Load { hidden! {
        pub fn goes_on(&self, count: u64) { self.wait_for_operations(count) }
    } }
}
