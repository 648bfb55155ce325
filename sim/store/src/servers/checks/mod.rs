//! Checks that only the full-server simulation needs.
//!
//! A check that questions a server returns a `Result`, and a missing reply is an error like a wrong one. A check that does
//! not apply returns `Ok`, and counts the reason as an [`Exemption`](super::coverage::Exemption).

pub(super) mod durability;
mod healed;
pub(super) mod links;
pub(super) mod pipeline_order;
mod resends;
pub(super) mod scan;
mod verdict;
pub(super) mod version_inference;

/// A description of what is still wrong. It becomes a violation if it outlasts the time for which its check is repeated.
pub(super) type Complaint = String;

/// Returns a complaint unless a condition holds.
pub(super) fn require(holds: bool, complaint: impl FnOnce() -> Complaint) -> Result<(), Complaint> {
    if holds { Ok(()) } else { Err(complaint()) }
}
