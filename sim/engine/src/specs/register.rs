//! The specification of a read-write register.

use serde::{Deserialize, Serialize};

use crate::{check::spec::Spec, util::random::Random};

/// A register that holds one number, initially 0. The response is the value that was read or written.
///
/// Half of the generated requests are reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register(u64);

/// A request to a [`Register`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RegisterRequest {
    /// Returns the value.
    Read,
    /// Replaces the value, and returns the new one.
    Write(u64),
}

impl Spec for Register {
    type Request = RegisterRequest;
    type Response = u64;

    fn apply(&mut self, request: &RegisterRequest) -> u64 {
        if let RegisterRequest::Write(value) = *request {
            self.0 = value;
        }
        self.0
    }

    fn generate(random: &mut Random, unique: u64) -> RegisterRequest {
        if random.random_bool(0.5) { RegisterRequest::Read } else { RegisterRequest::Write(unique) }
    }

    fn is_read_only(request: &RegisterRequest) -> bool {
        *request == RegisterRequest::Read
    }

    fn final_reads() -> Vec<RegisterRequest> {
        vec![RegisterRequest::Read]
    }
}
