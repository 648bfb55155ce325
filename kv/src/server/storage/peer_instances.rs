//! Which process each first member is: the ring has no number for them. Kept in files beside the journal, one for each
//! peer, or a first member that lost its folder would be taken for itself when all start again.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

use tracing::warn;

use crate::core::types::NodeId;

const PEER: &str = "peer-n";

/// What is kept in the folder of a member. A file that says nothing is as good as none: its peer is asked.
pub fn read(folder: &Path) -> BTreeMap<NodeId, u64> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let peer = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.strip_prefix(PEER)?.parse().ok()?;
        let text = fs::read_to_string(entry.path()).ok()?;
        Some((NodeId(id), u64::from_str_radix(&text, 16).ok()?))
    };
    entries.filter_map(peer).collect()
}

/// Keeps which process a peer is.
pub fn keep(folder: &Path, peer: NodeId, instance: u64) {
    if let Err(why) = write(folder, peer, instance) {
        warn!("which process {peer} is cannot be kept in {}: {why}", folder.display());
    }
}

/// All or nothing of it is there after a loss of power.
fn write(folder: &Path, peer: NodeId, instance: u64) -> io::Result<()> {
    let name = format!("{PEER}{}", peer.0);
    let unready = folder.join(format!("unready-{name}"));
    let mut file = File::create(&unready)?;
    write!(file, "{instance:016x}")?;
    file.sync_all()?;
    fs::rename(&unready, folder.join(name))?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_kept_is_read_and_nonsense_is_not() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), BTreeMap::new());
        keep(folder.path(), NodeId(2), 0xbeef);
        keep(folder.path(), NodeId(13), u64::MAX);
        fs::write(folder.path().join("peer-n4"), "nonsense").unwrap();
        fs::write(folder.path().join("peer-nobody"), "7").unwrap();
        let kept = BTreeMap::from([(NodeId(2), 0xbeef), (NodeId(13), u64::MAX)]);
        assert_eq!(read(folder.path()), kept);
    }
}
