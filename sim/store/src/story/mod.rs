//! The store's part of a failure story.

pub(super) mod narrator;
pub(super) mod version_names;
