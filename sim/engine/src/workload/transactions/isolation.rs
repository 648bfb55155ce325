//! The isolation levels.

/// An isolation level. Each forbids all that the earlier ones forbid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Isolation {
    /// Forbids `"G0"`, `"G1a"`, `"G1b"` and `"G1c"`, and lists that no store could hold: `"unknown element"`,
    /// `"duplicate element"`, `"internal"` and `"incompatible order"`.
    ReadCommitted,
    /// Also forbids `"lost update"`, `"G-single"` and `"G-nonadjacent"`.
    SnapshotIsolation,
    /// Also forbids `"G2-item"`, such as write skew.
    Serializable,
    /// Also forbids `"G0-realtime"`, `"G1c-realtime"`, `"G-single-realtime"` and `"G2-item-realtime"`.
    StrictSerializable,
}
