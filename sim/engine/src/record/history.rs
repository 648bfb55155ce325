//! Histories: the clients' operations and their outcomes, which property checkers examine.

/// The reason for an [`Outcome::Unknown`] that timed out. Unlike other reasons, it is counted separately per action.
pub const TIMEOUT: &str = "timeout";

/// The client number of the auditor, which sends the final requests after convergence.
pub const AUDITOR: u32 = u32::MAX;

/// The outcome of an operation, as its client observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<R> {
    /// The operation succeeded, with this result.
    Ok(R),
    /// The operation definitely did not take effect, for this reason.
    Failed(&'static str),
    /// The outcome is indeterminate: the operation may have taken effect, or may do so later.
    Unknown(&'static str),
}

impl<R> Outcome<R> {
    /// Returns the result if the operation succeeded.
    pub fn answer(&self) -> Option<&R> {
        match self {
            Outcome::Ok(answer) => Some(answer),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }

    /// Converts the result.
    #[doc(hidden)]
    pub fn map<'a, T>(&'a self, convert: impl FnOnce(&'a R) -> T) -> Outcome<T> {
        match self {
            Outcome::Ok(answer) => Outcome::Ok(convert(answer)),
            Outcome::Failed(reason) => Outcome::Failed(reason),
            Outcome::Unknown(reason) => Outcome::Unknown(reason),
        }
    }
}

/// An operation in a history, completed or not (an *op* in Jepsen). Logical times are event numbers, so no two are
/// equal.
#[derive(Clone, Debug)]
pub struct RecordedOperation<A, R> {
    /// The client.
    pub client: u32,
    /// The node that received the request.
    pub node: u32,
    /// The requested action.
    pub action: A,
    /// The logical time of the invocation.
    pub invoked: u64,
    /// The time of the invocation, in microseconds since the run began.
    pub invoked_us: u64,
    /// The logical time of the completion. `None` while the operation is pending.
    pub returned: Option<u64>,
    /// The time of the completion, in microseconds since the run began.
    pub returned_us: Option<u64>,
    /// The outcome, which is unknown until the operation completes.
    pub outcome: Outcome<R>,
}
