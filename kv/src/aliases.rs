//! Aliases for the paths that items had before they were grouped into `core` and `node`.
//!
//! They are hidden from the documentation: new code uses the paths that the aliases point to.

pub use crate::{
    core::{detector, env, message, record, ring, seen, shard, store, topology},
    node::{config, delivery, locks, queue, recover},
};

/// Alias of [`crate::core::clock`], with the timestamp type.
pub mod clock {
    pub use crate::core::{clock::*, time::Timestamp};
}

/// Alias of [`crate::core::quorum`], with the node set type.
pub mod quorum {
    pub use crate::core::{quorum::*, ring::NodeSet};
}

/// Alias of [`crate::core::types`], with the duration type.
pub mod types {
    pub use crate::core::{time::Micros, types::*};
}
