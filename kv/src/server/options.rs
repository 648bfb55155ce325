//! Server options that extend [`Settings`](super::Settings).

/// Options for [`serve_with`](super::serve_with) and [`Running::start_with`](super::Running::start_with).
///
/// Start from [`Options::default`] and set the fields you need. Later releases add fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Bytes of records and hints above which writes are rejected with `OOM`. `Some(0)` means no limit.
    ///
    /// The default, `None`, derives the limit from the memory available to the process.
    pub max_memory: Option<u64>,
}
