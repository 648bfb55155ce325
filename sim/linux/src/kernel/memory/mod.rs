//! The memory that processes share with each other or with files. Private memory is the real kernel's.

pub(crate) mod address_space;
pub(crate) mod areas;
pub(crate) mod limit;
pub(crate) mod page_cache;
pub(crate) mod usage;
