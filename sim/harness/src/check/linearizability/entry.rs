//! The checker's input: one operation of a history.

use derive_where::derive_where;

use crate::check::spec::Spec;

/// An operation of a history. Leave out operations that definitely failed.
///
/// Times are logical, and only their order matters. One operation precedes another if it completed strictly before the
/// other was invoked, so equal times count as concurrent.
#[derive_where(Clone, Copy, Debug)]
pub struct Entry<'a, S: Spec> {
    /// The client's request.
    pub request: &'a S::Request,
    /// When the client sent the request.
    pub invoked: u64,
    /// When the client received a response, and that response. A time before `invoked` counts as `invoked`.
    ///
    /// `None` is an unknown outcome: the operation may take effect at any time after its invocation, or never.
    pub completion: Option<(u64, &'a S::Response)>,
}

impl<S: Spec> Entry<'_, S> {
    /// Returns the latest time at which the operation can take effect.
    pub(super) fn deadline(&self) -> u64 {
        self.completion.map_or(u64::MAX, |(time, _)| time.max(self.invoked))
    }
}
