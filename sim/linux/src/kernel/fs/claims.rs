//! The uses of a shared volume's files that cannot reach across nodes.
//!
//! Each node has a kernel of its own, with its own locks, pages, pipes and sockets. So a lock of one node would not exclude
//! another's, and a run would go on as no real one does. Such a use therefore claims its file, and a conflict ends the run.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use harness::NodeId;

use super::location::OwnFile;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ClaimKind {
    Open,
    Lock,
    /// A mapping that shows later writes.
    Mapping,
    /// An end of a named pipe, or of a socket.
    Endpoint,
}

impl ClaimKind {
    /// Names what two nodes would have to share for this and another use.
    fn conflict(self, other: Self) -> Option<&'static str> {
        match (self, other) {
            (Self::Lock, Self::Lock) => Some("a lock"),
            (Self::Mapping, _) | (_, Self::Mapping) => Some("a mapping"),
            (Self::Endpoint, Self::Endpoint) => Some("a socket or a named pipe"),
            _ => None,
        }
    }
}

/// A node's use of a file. It ends with its last clone.
#[derive(Clone)]
pub(crate) struct Claim(Arc<(NodeId, ClaimKind)>);

impl Claim {
    /// Adds it to a list, unless it is there.
    pub(crate) fn keep_in(self, claims: &mut Vec<Self>) {
        if claims.iter().all(|other| !Arc::ptr_eq(&self.0, &other.0)) {
            claims.push(self);
        }
    }
}

type Holders = Vec<Weak<(NodeId, ClaimKind)>>;

/// The claims on the files of a volume, by their numbers.
#[derive(Default)]
struct Claims(Mutex<BTreeMap<u64, Holders>>);

pub(crate) struct ClaimConflict {
    pub(crate) node: NodeId,
    pub(crate) what: &'static str,
}

pub(crate) fn claim(
    file: &OwnFile,
    node: NodeId,
    usage: ClaimKind,
) -> Result<Claim, ClaimConflict> {
    let claims = file.inode.volume().kernel_memory::<Claims>();
    let mut files = claims.0.lock().unwrap_or_else(PoisonError::into_inner);
    let holders = files.entry(file.key.number).or_default();
    holders.retain(|holder| holder.strong_count() > 0);

    let mut same = None;
    for holder in holders.iter().filter_map(Weak::upgrade) {
        let (other_node, other_usage) = *holder;
        match usage.conflict(other_usage) {
            Some(what) if other_node != node => {
                return Err(ClaimConflict { node: other_node, what });
            }
            _ if *holder == (node, usage) => same = Some(holder),
            _ => {}
        }
    }

    Ok(Claim(same.unwrap_or_else(|| {
        let new = Arc::new((node, usage));
        holders.push(Arc::downgrade(&new));
        new
    })))
}
