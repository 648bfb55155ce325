//! The specification of a counter.

use serde::{Deserialize, Serialize};

use crate::{check::spec::Spec, util::random::Random};

/// A counter, initially 0. The response is the value after the request.
///
/// An increment is not idempotent, so a counter exposes a request that is applied twice. Half of the generated requests
/// are reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counter(u64);

/// A request to a [`Counter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CounterRequest {
    /// Returns the value.
    Read,
    /// Adds one, and returns the new value.
    Increment,
}

impl Spec for Counter {
    type Request = CounterRequest;
    type Response = u64;

    fn apply(&mut self, request: &CounterRequest) -> u64 {
        if *request == CounterRequest::Increment {
            self.0 = self.0.wrapping_add(1);
        }
        self.0
    }

    fn generate(random: &mut Random, _unique: u64) -> CounterRequest {
        if random.random_bool(0.5) { CounterRequest::Read } else { CounterRequest::Increment }
    }

    fn is_read_only(request: &CounterRequest) -> bool {
        *request == CounterRequest::Read
    }

    fn final_reads() -> Vec<CounterRequest> {
        vec![CounterRequest::Read]
    }
}
