//! The key and value limits with which a member's cluster was formed.
//!
//! A ring shows them only until it [may have raised them](Ring::may_have_raised_limits), which includes any replacement or
//! rebalance. A member therefore keeps them in a file beside its journal. One that joins later never learns them.

use std::{fs, path::Path};

use crate::core::{ring::Ring, types::Limits};

const FILE: &str = "first-limits";

/// Returns the limits in a member's directory, if it has them.
pub fn read(member_dir: &Path) -> Option<Limits> {
    let text = fs::read_to_string(member_dir.join(FILE)).ok()?;
    // A torn write lacks the newline.
    let (key, value) = text.strip_suffix('\n')?.split_once(' ')?;
    Some(Limits { key: key.parse().ok()?, value: value.parse().ok()? })
}

/// Returns the first limits of a member that starts on `ring`, and stores them if that ring still shows them. A failure
/// only makes a later check of the options less strict.
pub fn load_or_store(ring: &Ring, member_dir: Option<&Path>) -> Option<Limits> {
    let stored = member_dir.and_then(read);
    if ring.may_have_raised_limits() {
        return stored;
    }

    let limits = ring.limits();
    if let Some(dir) = member_dir
        && stored != Some(limits)
    {
        let _ = fs::write(dir.join(FILE), format!("{} {}\n", limits.key, limits.value));
    }
    Some(limits)
}
