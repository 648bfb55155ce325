//! The sizes of the write budgets, by which sessions throttle large writes (`session/write_guard.rs`).

/// Limit on the bytes of large writes that all connections together have in flight. The replicas must be able to receive and
/// store this much within a request timeout.
const WRITE_BUDGET_BYTES: usize = 4 * 1024 * 1024;

/// Returns the limit on the bytes of large writes in flight.
pub fn write_budget_bytes() -> usize {
    knob!(WRITE_BUDGET_BYTES)
}

/// Returns the same limit for the large writes that lack replicas, which have a budget of their own.
pub fn stalled_write_budget_bytes() -> usize {
    write_budget_bytes() / 4
}
