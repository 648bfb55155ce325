//! Ready-made sequential specifications: a register, a key-value map, a counter and a lock.
//!
//! A specification says what a system would answer if it ran on one machine, one request at a time. Name one as the
//! `Spec` of a `Node`. The harness then generates the clients' requests from it, and checks the
//! responses against it. For any other interface, implement [`Spec`](crate::Spec) yourself.
//!
//! | Specification | Requests |
//! | --- | --- |
//! | [`Register`] | Read and write one number |
//! | [`Counter`] | Read and increment, which exposes a request that is applied twice |
//! | [`Kv`] | Get, put and compare-and-set, on several keys |
//! | [`Lock`] | Acquire, release, and read the holder |
//!
//! # Example
//!
//! Each is an ordinary state machine, so it can also serve as that of a replicated log:
//!
//! ```
//! use harness::{
//!     Spec,
//!     specs::{Kv, KvRequest, KvResponse},
//! };
//!
//! let mut map = Kv::default();
//! assert_eq!(map.apply(&KvRequest::Put("a".into(), 1)), KvResponse::Written);
//!
//! // A compare-and-set that expects another value changes nothing.
//! assert_eq!(map.apply(&KvRequest::Cas("a".into(), Some(7), 2)), KvResponse::Mismatch(Some(1)));
//! assert_eq!(map.apply(&KvRequest::Get("a".into())), KvResponse::Value(Some(1)));
//! ```

mod counter;
mod kv;
mod lock;
mod register;

pub use self::{
    counter::{Counter, CounterRequest},
    kv::{Kv, KvRequest, KvResponse},
    lock::{Lock, LockRequest, LockResponse},
    register::{Register, RegisterRequest},
};
