//! Duplicate detection: which process speaks for a member when its data directory was copied.
//!
//! Replies go to a member's address, so the process that answers there is the member. Two rules fence any other:
//!
//! 1. A process whose [`Lineage`] lacks the start last seen at the address runs on an outdated copy. It is fenced
//!    wherever it runs, because it does not have what that start acknowledged.
//! 2. A process that connected to us before another one answered at the address is either dead or a duplicate. It is
//!    fenced if it connects again. This covers snapshots of a running node, which look like restarts.
//!
//! Neither rule depends on timing, so a restart is never mistaken for a copy.
//!
//! A process makes a *claim* by connecting to us as the member. A *dial* is our own connection to the member's
//! address, whose answer decides the claim. To *fence* a process is to reject it, which makes it stop.

use std::fmt;

use super::lineage::{BootId, Lineage};
use crate::core::types::NodeId;

/// Maximum number of unverified processes, and of superseded ones, remembered for each member.
const MAX_REMEMBERED: usize = 8;

/// The processes that claim to be one member.
#[derive(Debug, Default)]
pub struct Claimants {
    /// The process that last answered at the member's address.
    current: Option<Lineage>,
    /// Processes that connected to us, and have not been compared with the one at the address.
    unverified: Vec<BootId>,
    /// Processes that rule 2 fences, oldest first.
    superseded: Vec<BootId>,
}

/// The unverified claims at the moment when a dial began. Only these can be decided by its answer.
#[derive(Debug, Default)]
pub struct Claims(Vec<BootId>);

/// The process is a duplicate.
#[derive(Debug, PartialEq, Eq)]
pub struct Fenced;

impl Claimants {
    /// Records that a process connected to us. Fails if it is a duplicate.
    pub fn claim(&mut self, process: &Lineage) -> Result<(), Fenced> {
        self.check(process)?;
        if !self.is_verified(process) {
            remember(&mut self.unverified, process.boot());
        }
        Ok(())
    }

    /// Returns whether a process is the one that last answered at the member's address.
    pub fn is_verified(&self, process: &Lineage) -> bool {
        self.current.as_ref().map(Lineage::boot) == Some(process.boot())
    }

    /// Returns the claims that a dial which begins now will decide.
    pub fn claims(&self) -> Claims {
        Claims(self.unverified.clone())
    }

    /// Returns whether the member's address has to be dialed again.
    pub fn has_claims(&self) -> bool {
        !self.unverified.is_empty()
    }

    /// Records that a process answered at the member's address. `before` is what [`Self::claims`] returned when the dial
    /// began.
    pub fn answered(&mut self, process: &Lineage, before: Claims) -> Result<(), Fenced> {
        self.check(process)?;

        // Another process that connected during the dial may be a successor, so its claim stays open.
        let Claims(decided) = before;
        let is_other = |claim: &BootId| *claim != process.boot();
        self.unverified.retain(|claim| !decided.contains(claim) && is_other(claim));

        // Rule 2: the process that answered supersedes all that were known before the dial.
        let previous = self.current.as_ref().map(Lineage::boot);
        for other in decided.into_iter().chain(previous).filter(is_other) {
            remember(&mut self.superseded, other);
        }

        self.current = Some(process.clone());
        Ok(())
    }

    /// Checks that a process may act as the member.
    pub fn check(&self, process: &Lineage) -> Result<(), Fenced> {
        let is_outdated = self.current.as_ref().is_some_and(|current| process.lacks(current));
        if is_outdated || self.superseded.contains(&process.boot()) { Err(Fenced) } else { Ok(()) }
    }
}

/// Adds a process to a list unless it is there, and drops the oldest if the list is then too long.
fn remember(boots: &mut Vec<BootId>, boot: BootId) {
    if !boots.contains(&boot) {
        boots.push(boot);
    }
    if boots.len() > MAX_REMEMBERED {
        boots.remove(0);
    }
}

/// The error with which a server stops when a peer has seen another process run as the same member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DuplicateMember {
    /// The member that this process claimed to be.
    pub member: NodeId,
    /// The peer that fenced it.
    pub fenced_by: NodeId,
}

impl fmt::Display for DuplicateMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, fenced_by } = self;
        write!(
            f,
            "fenced by {fenced_by}: another process has run as {member} from a copy of this data directory, so this \
             one may lack acknowledged writes. Run {member} only from the copy that ran at its peer address last. If \
             that copy is gone, start with an empty directory (--data) and --join to become a new member"
        )
    }
}

impl std::error::Error for DuplicateMember {}

#[cfg(test)]
mod tests {
    use super::*;

    fn dial(claimants: &mut Claimants, process: &Lineage) -> Result<(), Fenced> {
        claimants.answered(process, claimants.claims())
    }

    fn linked_to(process: &Lineage) -> Claimants {
        let mut claimants = Claimants::default();
        claimants.claim(process).unwrap();
        dial(&mut claimants, process).unwrap();
        assert!(!claimants.has_claims());
        claimants
    }

    #[test]
    fn outdated_copy_is_fenced_even_at_the_members_address() {
        let stopped = Lineage::first();
        let original = stopped.next();
        let copy = stopped.next();
        let mut claimants = linked_to(&original);
        assert_eq!(claimants.claim(&copy), Err(Fenced));
        assert_eq!(dial(&mut claimants, &copy), Err(Fenced));
        assert_eq!(dial(&mut claimants, &original.next()), Ok(()));
    }

    #[test]
    fn snapshot_of_a_running_node_loses_to_the_process_at_the_address() {
        let original = Lineage::first();
        let copy = original.next();
        for (at_address, other) in [(&original, &copy), (&copy, &original)] {
            let mut claimants = linked_to(&original);
            assert_eq!(claimants.claim(&copy), Ok(()), "it looks like a restart");
            assert!(claimants.has_claims());

            dial(&mut claimants, at_address).unwrap();
            assert_eq!(claimants.claim(at_address), Ok(()));
            assert_eq!(claimants.claim(other), Err(Fenced));
        }
    }

    #[test]
    fn late_answer_of_a_dead_process_does_not_fence_its_successor() {
        let dead = Lineage::first();
        let restarted = dead.next();
        let mut claimants = linked_to(&dead);

        let before = claimants.claims();
        claimants.claim(&restarted).unwrap();
        claimants.answered(&dead, before).unwrap();
        assert!(claimants.has_claims(), "the address is dialed again");

        assert_eq!(dial(&mut claimants, &restarted), Ok(()));
        assert_eq!(claimants.check(&restarted), Ok(()));
    }
}
