//! The checker's input: one operation of a history.

use std::{fmt::Debug, hash::Hash};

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

/// What the search needs of a specification. Unlike a [`Spec`], a boxed state can provide it.
pub trait StateMachine: Clone + Eq + Hash {
    type Request: Debug + Eq + Hash;
    type Response: Debug + Eq + Hash;

    fn apply(&mut self, request: &Self::Request) -> Self::Response;
    fn key(request: &Self::Request) -> &str;
    fn is_read_only(request: &Self::Request) -> bool;

    /// Applies a request, and returns whether its response is the `recorded` one. A box overrides this, to save an allocation.
    fn apply_and_compare(
        &mut self,
        request: &Self::Request,
        recorded: Option<&Self::Response>,
    ) -> bool {
        let response = self.apply(request);
        recorded == Some(&response)
    }

    /// Applies a request whose response does not matter.
    fn advance(&mut self, request: &Self::Request) {
        self.apply_and_compare(request, None);
    }
}

impl<S: Spec> StateMachine for S {
    type Request = S::Request;
    type Response = S::Response;

    fn apply(&mut self, request: &S::Request) -> S::Response {
        Spec::apply(self, request)
    }

    fn key(request: &S::Request) -> &str {
        <S as Spec>::key(request)
    }

    fn is_read_only(request: &S::Request) -> bool {
        <S as Spec>::is_read_only(request)
    }
}

/// An [`Entry`] of any [`StateMachine`].
#[derive_where(Clone, Copy)]
pub struct Operation<'a, S: StateMachine> {
    pub request: &'a S::Request,
    pub invoked: u64,
    pub completion: Option<(u64, &'a S::Response)>,
}

impl<S: StateMachine> Operation<'_, S> {
    /// Returns the latest time at which the operation can take effect.
    pub(super) fn deadline(&self) -> u64 {
        self.completion.map_or(u64::MAX, |(time, _)| time.max(self.invoked))
    }
}

/// The words for requests and responses in the explanation of a violation.
pub trait Wording<S: StateMachine> {
    fn request(&self, request: &S::Request) -> String;
    fn response(&self, request: &S::Request, response: &S::Response) -> String;
}

/// The functions that describe the operations of a specification.
#[non_exhaustive]
pub struct Words<S: Spec> {
    /// Describes a request.
    pub request: fn(&S::Request) -> String,
    /// Describes the response to a request.
    pub response: fn(&S::Request, &S::Response) -> String,
}

impl<S: Spec> Words<S> {
    /// Takes the descriptions of a request and of its response.
    pub fn new(
        request: fn(&S::Request) -> String,
        response: fn(&S::Request, &S::Response) -> String,
    ) -> Self {
        Self { request, response }
    }
}

impl<S: Spec> Wording<S> for Words<S> {
    fn request(&self, request: &<S as Spec>::Request) -> String {
        (self.request)(request)
    }

    fn response(&self, request: &<S as Spec>::Request, response: &<S as Spec>::Response) -> String {
        (self.response)(request, response)
    }
}
