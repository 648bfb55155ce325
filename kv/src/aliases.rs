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
    (cli) => { hidden! {
        pub mod plot { pub use crate::cli::ring::svg::*; }
    } };
    (core) => { hidden! {
        pub mod exact { pub use crate::core::canonical::*; }
        pub mod seen { pub use crate::core::session::*; }
    } };
    (journal) => { hidden! {
        pub mod damage { pub use crate::journal::corruption::*; }
        #[cfg(feature = "server")] pub mod folder { pub use crate::journal::directory::*; }
    } };
    (node) => { hidden! {
        pub mod commit { pub use crate::node::durability::group_commit::*; }
        pub mod delivery { pub use crate::node::io::delivery::*; }
        pub mod locks { pub use crate::node::sync::locks::*; }
        pub mod pulse { pub use crate::node::pause::detector::*; }
        pub mod queue { pub use crate::node::sync::queue::*; }
        pub mod recover { pub use crate::node::durability::recovery::*; }
    } };
    (resp) => { hidden! {
        pub mod answer { pub use crate::resp::codec::reply_parser::*; }
        pub mod args { pub use crate::resp::codec::args::*; }
        pub mod client { pub use crate::resp::command::client::*; }
        pub mod cluster { pub use crate::resp::command::cluster::*; }
        pub mod docs { pub use crate::resp::table::introspection::*; }
        pub mod entry { pub use crate::resp::table::spec::*; }
        pub mod expiry { pub use crate::resp::ttl::*; }
        pub mod facet { pub use crate::resp::command::value_query::*; }
        pub mod frame { pub use crate::resp::codec::frame::*; }
        pub mod http { pub use crate::resp::codec::http_guard::*; }
        pub mod inline { pub use crate::resp::codec::inline::*; }
        pub mod plain { pub use crate::resp::codec::fast_path::*; }
        pub mod refused { pub use crate::resp::table::unsupported::*; }
        pub mod reply { pub use crate::resp::codec::reply::*; }
        pub mod scan { pub use crate::resp::command::scan::*; }
        pub mod slow { pub use crate::resp::command::slowlog::*; }
    } };
    (server) => { hidden! {
        pub mod places { pub use crate::server::config::connection_limits::*; }
    } };
}
