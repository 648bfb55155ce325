//! Sequential specifications: what a system would answer if it ran on one machine, one request at a time.

use std::{fmt::Debug, hash::Hash};

use serde::{Serialize, de::DeserializeOwned};

use crate::util::random::Random;

/// A sequential specification: a deterministic state machine whose initial state is [`Default::default`].
///
/// The harness generates the clients' requests from it, and checks that the replicated system is linearizable with
/// respect to it. A system that replicates a log can also use it as its state machine. [`crate::specs`] has ready-made
/// ones.
///
/// # Example
///
/// A stack, and a history in which one element is popped twice:
///
/// ```
/// use harness::{
///     Random, Spec,
///     linearizability::{DEFAULT_BUDGET, Entry, Verdict, check},
/// };
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
/// struct Stack(Vec<u64>);
///
/// #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
/// enum Request {
///     Push(u64),
///     Pop,
/// }
///
/// impl Spec for Stack {
///     type Request = Request;
///     type Response = Option<u64>;
///
///     fn apply(&mut self, request: &Request) -> Option<u64> {
///         match request {
///             Request::Push(value) => {
///                 self.0.push(*value);
///                 None
///             }
///             Request::Pop => self.0.pop(),
///         }
///     }
///
///     fn generate(random: &mut Random, unique: u64) -> Request {
///         if random.random_bool(0.5) { Request::Push(unique) } else { Request::Pop }
///     }
/// }
///
/// let history = [
///     Entry::<Stack> { request: &Request::Push(7), invoked: 1, completion: Some((2, &None)) },
///     Entry { request: &Request::Pop, invoked: 3, completion: Some((4, &Some(7))) },
///     Entry { request: &Request::Pop, invoked: 5, completion: Some((6, &Some(7))) },
/// ];
/// assert_eq!(check(&history[..2], DEFAULT_BUDGET), Verdict::Linearizable);
/// assert!(matches!(check(&history, DEFAULT_BUDGET), Verdict::Violation { .. }));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a sequential specification",
    note = "implement `harness::Spec`, choose one from `harness::specs`, or use `()` for a system without clients"
)]
pub trait Spec: Clone + Debug + Default + Eq + Hash + Send + Sync + 'static {
    /// A client request. Scenario files store it.
    type Request: Clone + Debug + Eq + Hash + Serialize + DeserializeOwned + Send + Sync;
    /// The response to a request.
    type Response: Clone + Debug + Eq + Hash + Send + Sync;

    /// Whether the type has the behavior of a specification, and not only its types.
    #[doc(hidden)]
    const IS_SEQUENTIAL: bool = true;

    /// Moves a request to the keys of a later generation, if the specification can. Runs of programs rotate their keys.
    #[doc(hidden)]
    fn rotate_keys(request: &mut Self::Request, generation: u32) {
        let _ = (request, generation);
    }

    /// Returns a read of the keys that a request writes, if keys rotate.
    #[doc(hidden)]
    fn read_back(request: &Self::Request) -> Option<Self::Request> {
        let _ = request;
        None
    }

    /// Applies a request, and returns its response.
    fn apply(&mut self, request: &Self::Request) -> Self::Response;

    /// Generates a request for the workload. `unique` is a small positive number that differs for each request of a run;
    /// use it as the written value, so that a read identifies its write.
    fn generate(random: &mut Random, unique: u64) -> Self::Request;

    /// Returns the key of a request. Requests with different keys must not affect each other's responses, and are
    /// checked separately, which is much faster. By default all requests have the same key.
    fn key(request: &Self::Request) -> &str {
        let _ = request;
        ""
    }

    /// Returns whether a request never changes the state. The checker can ignore such a request if its outcome is
    /// unknown. The default, `false`, is always correct.
    fn is_read_only(request: &Self::Request) -> bool {
        let _ = request;
        false
    }

    /// Returns the requests that read the entire state. They run after all faults have healed, and so detect lost writes.
    /// By default there are none, and a generated request runs instead.
    fn final_reads() -> Vec<Self::Request> {
        Vec::new()
    }
}

/// The specification of a system without clients, such as a gossip or membership protocol. It gets no requests.
impl Spec for () {
    type Request = ();
    type Response = ();

    fn apply(&mut self, (): &()) {}

    fn generate(_: &mut Random, _: u64) {}
}
