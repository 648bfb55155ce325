//! The owner of a data directory: the peer address of the member whose journal it holds.
//!
//! The file `address` beside the journal holds the address of the member's last start. Without that file, as in a
//! directory of an earlier release, the journal is read. Neither needs the directory's lock.

use std::{fs, path::Path};

use super::ring_history::RingHistory;
use crate::{
    core::env::Entry,
    journal::{directory::Directory, scan::scan},
};

const ADDRESS: &str = "address";

/// Stores a member's address in its directory. Neither a failure nor a crash does harm.
pub fn record_owner(member_dir: &Path, address: &str) {
    if cached(member_dir).as_deref() != Some(address) {
        let _ = fs::write(member_dir.join(ADDRESS), format!("{address}\n"));
    }
}

/// Returns the peer address of the member in this directory, unless its journal is too corrupt to name it.
pub fn address(member_dir: &Path) -> Option<String> {
    cached(member_dir).or_else(|| from_journal(member_dir))
}

fn cached(member_dir: &Path) -> Option<String> {
    let text = fs::read_to_string(member_dir.join(ADDRESS)).ok()?;
    // A torn write lacks the newline.
    text.strip_suffix('\n').map(String::from)
}

fn from_journal(member_dir: &Path) -> Option<String> {
    let mut scan = scan(&Directory::open_to_read(member_dir).ok()?).ok()?;
    let mut me = None;
    let mut rings = RingHistory::default();

    // If the member is running, segments may change under the scan. The entries read until then still count.
    let _ = scan.entries(|entry| match entry {
        Entry::Member(id) => me = Some(id),
        other => rings.record(&other),
    });
    rings.address(me?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        core::{
            ring::{RING_SIZE, Ring},
            types::NodeId,
        },
        journal::{format::Pending, log::Log},
        server::platform,
    };

    /// Compaction appends old rings again.
    #[test]
    fn journal_gives_the_address_of_the_newest_ring_in_any_order() {
        let me = NodeId(1);
        let old = Ring::form(&["old:1".into()], 1, RING_SIZE).unwrap();
        let mut members = old.members().clone();
        members.get_mut(&me).unwrap().address = "new:1".into();
        let new = old.next(members).unwrap();

        for rings in [[&old, &new], [&new, &old]] {
            let mut pending = Pending::default();
            pending.push(&Entry::Member(me));
            for ring in rings {
                pending.push(&Entry::Ring(Arc::new(ring.clone())));
            }

            let dir = tempfile::tempdir().unwrap();
            let directory = Directory::open(dir.path()).unwrap();
            let mut log = Log::open(directory, platform::journal_settings(), 1, |_| {}).unwrap();
            log.write(&mut pending).unwrap();
            log.sync().unwrap();
            assert_eq!(address(dir.path()).as_deref(), Some("new:1"));
        }
    }
}
