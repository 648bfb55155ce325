//! Released paths and names that differ from the documented ones. Programs that use them keep compiling.
//!
//! The aliases are hidden from the documentation. A module that has any expands `released_names!` with its own path.
//! Only the use of a module that is defined here warns: rustc ignores `deprecated` on a re-export.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! hidden {
    ($($item:item)*) => {
        $(#[doc(hidden)] #[deprecated(note = "import from the root of `harness`, or from `harness::low_level`")] #[allow(deprecated)] $item)*
    };
}

#[rustfmt::skip]
macro_rules! released_names {
    (crate) => { hidden! {
        #[cfg(feature = "fuzz")]
        pub use crate::low_level::fuzz;
        pub use crate::low_level::{
            aimed, annotation, breed, disk, fault, history, hunt, invariant as watch, journal, log, monitor, novelty,
            operator, order, panics, plan, property, random, register, report, run, scenario, search, shard, shrink,
            spec, story, swarm, sweep, system, tally, text, trace, violation, world,
        };
        // Its `Io` is that of the low level, and not the one that a `Node` takes.
        pub mod prelude {
            pub use crate::low_level::{register::{self, Action, Protocol, Register}, search::search, system::Io};
        }
    } };
    (node) => {
        // This path is documented. It is here because `node` may not import from a higher layer.
        pub use crate::verdict::failure::Failure;
        hidden! {
            #[cfg(feature = "model")]
            pub use crate::model::{Exploration, Model};
            pub use crate::sim::{Sim, summary::Summary};
        }
    };
    (breed) => { hidden! {
        pub use self::Breedable as Bred;
    } };
    (disk) => { hidden! {
        pub use self::Extent as Place;
    } };
    (history) => { hidden! {
        pub use self::RecordedOperation as Done;
    } };
    (hunt) => { hidden! {
        pub use self::Corpus as Kept;
        pub use self::HuntResult as Hunted;
    } };
    (invariant) => { hidden! {
        pub use self::HasInvariants as Watched;
        pub use self::Invariant as Watch;
        pub use self::StepContext as Scene;
    } };
    (journal) => { hidden! {
        pub use self::OpenError as Unopened;
        pub use self::coverage_assertions as gates;
    } };
    (log) => { hidden! {
        pub use self::StoryEvent as Happened;
        pub use self::StoryEvents as Told;
    } };
    (operator) => { hidden! {
        pub use self::HasOperator as Operated;
    } };
    (order) => { hidden! {
        pub use self::CompletedVersion as Seen;
        pub use self::StartedOperation as Begun;
    } };
    (property) => { hidden! {
        pub use self::HasProperties as Judged;
        pub use self::check_properties as judge;
    } };
    (random) => { hidden! {
        pub use self::SampleRange as Drawn;
    } };
    (scenario) => { hidden! {
        pub use self::AdminOperation as Wish;
        pub use self::ScheduledAdminOperation as Wanted;
        pub use self::validation as sense;
        pub mod place { pub use crate::input::scenario::location::*; }
    } };
    (scenario::script) => { hidden! {
        pub use self::ScriptError as Unfit;
    } };
    (scenario::validation) => { hidden! {
        pub use self::Validation as Sense;
        pub use self::ValidationError as NoSense;
        pub use self::invalid as no_sense;
        pub use self::invalid_field as no_sense_of;
    } };
    (shard) => { hidden! {
        pub use self::MergeResult as Merged;
    } };
    (shrink) => { hidden! {
        pub use self::ShrinkResult as Shrunk;
        pub use self::Shrinkable as Simpler;
    } };
    (story::narrator) => { hidden! {
        pub use self::HasNarrator as Narrated;
    } };
    (swarm) => { hidden! {
        pub use self::corruption as rot;
    } };
    (sweep) => { hidden! {
        pub use self::SweepResult as Swept;
    } };
    (system) => { hidden! {
        pub use self::RecordedOperationOf as DoneOf;
    } };
    (tally) => { hidden! {
        pub use self::CoverageAssertion as Gate;
    } };
    (text) => { hidden! {
        pub use self::print_stderr as tell;
    } };
    (trace) => { hidden! {
        pub use self::StepCause as Given;
    } };
    (world::network) => { hidden! {
        pub use self::MessageCounter as Counted;
    } };
}
