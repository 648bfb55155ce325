//! Group commit, the durability barrier, and recovery from the journal.

pub(super) mod barrier;
pub mod group_commit;
pub(super) mod recovered_records;
pub mod recovery;
