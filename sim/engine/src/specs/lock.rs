//! The specification of a lock.

use serde::{Deserialize, Serialize};

use crate::{check::spec::Spec, util::random::Random};

/// The number of owners in generated requests.
const OWNERS: u64 = 3;

/// A lock without leases or waiting, initially free.
///
/// Generated requests name the owners 1 to 3: 40% acquire, 40% release and 20% ask for the holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lock(Option<u64>);

/// A request to a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockRequest {
    /// Takes the lock for this owner, unless another holds it.
    Acquire(u64),
    /// Frees the lock if this owner holds it.
    Release(u64),
    /// Asks who holds the lock.
    Holder,
}

/// The response of a [`Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockResponse {
    /// The owner now holds the lock, and may have held it already.
    Acquired,
    /// The owner held the lock, which is now free.
    Released,
    /// Nothing changed, and this owner holds the lock.
    HeldBy(u64),
    /// Nothing changed, and the lock is free.
    Free,
}

impl Spec for Lock {
    type Request = LockRequest;
    type Response = LockResponse;

    fn apply(&mut self, request: &LockRequest) -> LockResponse {
        match *request {
            LockRequest::Acquire(owner) if self.0.is_none_or(|holder| holder == owner) => {
                self.0 = Some(owner);
                LockResponse::Acquired
            }
            LockRequest::Release(owner) if self.0 == Some(owner) => {
                self.0 = None;
                LockResponse::Released
            }
            LockRequest::Acquire(_) | LockRequest::Release(_) | LockRequest::Holder => {
                self.0.map_or(LockResponse::Free, LockResponse::HeldBy)
            }
        }
    }

    fn generate(random: &mut Random, _unique: u64) -> LockRequest {
        let owner = random.random_range(1..=OWNERS);
        match random.random_range(0..5_u32) {
            0 | 1 => LockRequest::Acquire(owner),
            2 | 3 => LockRequest::Release(owner),
            _ => LockRequest::Holder,
        }
    }

    fn is_read_only(request: &LockRequest) -> bool {
        *request == LockRequest::Holder
    }

    fn final_reads() -> Vec<LockRequest> {
        vec![LockRequest::Holder]
    }
}
