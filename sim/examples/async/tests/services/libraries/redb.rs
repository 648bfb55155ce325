//! redb through its `StorageBackend`.

use harness::Sim;

use super::{redb_4_1, redb_newest};
use crate::minimal_failure;

#[test]
fn release_4_1_cannot_open_a_file_whose_growth_was_lost() {
    let failure = minimal_failure(Sim::<redb_4_1::Redb>::new().hooks(hooks::install()));
    assert!(failure.violation.what.contains("raw_file_len"), "{failure}");
    assert!(crate::requests(&failure) <= 5, "{failure}");
}

#[test]
fn newest_release_passes() {
    Sim::<redb_newest::Redb>::new().hooks(hooks::install()).seeds(20).check();
}
