//! Ready-made sequential specifications: a register, a key-value map, a counter and a lock.
//!
//! Each implements [`Spec`](crate::spec::Spec), so it generates a workload, and can serve as the state machine of a
//! replicated log.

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
