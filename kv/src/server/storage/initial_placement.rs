//! A marker in the directory of an initial member whose zone and weight are not in effect yet.
//!
//! A restart never applies these options. The marker shows that the member had them from the start, so that they still
//! apply if every member restarts before the cluster is complete.

use std::{fs, path::Path};

const MARKER: &str = "awaits-zones";

/// Returns whether the marker exists.
pub fn is_pending(member_dir: &Path) -> bool {
    member_dir.join(MARKER).exists()
}

/// Creates or removes the marker. A failure only leaves the assignment to the operator, and `orrery ring` says so.
pub fn set_pending(member_dir: &Path, is_pending: bool) {
    let path = member_dir.join(MARKER);
    let _ = if is_pending { fs::write(path, "") } else { fs::remove_file(path) };
}
