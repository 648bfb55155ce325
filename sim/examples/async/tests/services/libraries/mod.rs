//! Published crates, unmodified, on the simulated files, sockets, clocks and randomness.

mod chitchat;
mod cost;
mod leveldb;
#[cfg(feature = "programs")]
mod program;
mod redb;
mod tarpc;
mod yrs;

/// Defines a module with the adapter of redb, for one of its releases.
macro_rules! with_redb {
    ($module:ident, $release:ident, $error:ty) => {
        #[allow(
            clippy::needless_question_mark,
            reason = "the releases differ in their error types"
        )]
        pub mod $module {
            use ::$release as redb;

            type BackendError = $error;

            include!("redb_node.rs");
        }
    };
}

with_redb!(redb_4_1, redb_4_1, std::io::Error);
with_redb!(redb_newest, redb, redb::BackendError);
