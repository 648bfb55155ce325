//! The placement rule.
//!
//! Walk the ring from a slot, and list the distinct members as they appear. A member's *rank* is the number of earlier
//! members of its zone. The replicas are the first R by rank, and then by position. With one zone, or none, they are
//! the R successors.

use std::ops::RangeInclusive;

use super::placement::Placement;
use crate::core::ring::NodeSet;

/// The placement rule for a list of members, which it identifies by index.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The index of each member's zone.
    zone_of: Vec<usize>,
    /// The number of members in each zone.
    sizes: Vec<usize>,
    /// The size of a replica set.
    replicas: usize,
    /// Every member below this rank is a replica, and the first `extra` of this rank.
    full_ranks: usize,
    extra: usize,
}

/// A replica that a walk has found.
#[derive(Clone, Copy, Debug)]
pub struct Pick {
    pub member: usize,
    pub rank: usize,
    /// The number of tokens before the member's first.
    pub distance: usize,
}

impl Rule {
    pub fn new<'a>(members: impl IntoIterator<Item = &'a Placement>, replication: usize) -> Self {
        let mut zones = Vec::new();
        let mut index = |zone| {
            zones.iter().position(|known| *known == zone).unwrap_or_else(|| {
                zones.push(zone);
                zones.len() - 1
            })
        };
        Self::of_zones(members.into_iter().map(|it| index(&it.zone)).collect(), replication)
    }

    /// Like [`Rule::new`], from the index of each member's zone. The indexes have no gaps.
    pub fn of_zones(zone_of: Vec<usize>, replication: usize) -> Self {
        let mut sizes = vec![0; zone_of.iter().max().map_or(0, |last| last + 1)];
        for zone in &zone_of {
            sizes[*zone] += 1;
        }

        // Take entire ranks while they fit in a replica set. The rest of the set comes from the next rank.
        let replicas = replication.min(zone_of.len());
        let below = |rank: usize| sizes.iter().map(|size| rank.min(*size)).sum::<usize>();
        let full_ranks = (0..=replicas).take_while(|rank| below(*rank) <= replicas).last();
        let full_ranks = full_ranks.unwrap_or(0);
        let extra = replicas - below(full_ranks);
        Self { zone_of, sizes, replicas, full_ranks, extra }
    }

    /// Returns the index of each member's zone.
    pub fn zone_of(&self) -> &[usize] {
        &self.zone_of
    }

    pub fn zones(&self) -> usize {
        self.sizes.len()
    }

    pub fn replicas(&self) -> usize {
        self.replicas
    }

    /// Returns how many replicas of a slot a zone can have.
    pub fn copies(&self, zone: usize) -> RangeInclusive<usize> {
        let size = self.sizes[zone];
        size.min(self.full_ranks)..=size.min(self.full_ranks + usize::from(self.extra > 0))
    }

    /// Lists the replicas in ring order, given the members of the tokens from a slot on.
    #[inline]
    pub fn select(&self, walk: impl Iterator<Item = usize>, picks: &mut Vec<Pick>) {
        picks.clear();
        let mut seen = NodeSet::EMPTY;
        let mut extra = self.extra;
        let mut ranks = [0_u8; 1 << u8::BITS];

        for (distance, member) in walk.enumerate() {
            if !seen.insert(member) {
                continue;
            }

            let earlier = &mut ranks[self.zone_of[member]];
            let rank = usize::from(*earlier);
            *earlier += 1;

            if rank < self.full_ranks || rank == self.full_ranks && extra > 0 {
                extra -= usize::from(rank == self.full_ranks);
                picks.push(Pick { member, rank, distance });
                if picks.len() == self.replicas {
                    return;
                }
            }
        }
    }

    /// Returns the replica that `member` displaces with any token before that replica's. It is the last one in ring
    /// order without which every zone stays within its [copies](Rule::copies).
    pub fn displaced_by(&self, member: usize, picks: &[Pick]) -> Option<Pick> {
        let held = |zone| picks.iter().filter(|pick| self.zone_of[pick.member] == zone).count();
        let own = self.zone_of[member];
        let has_room = held(own) < *self.copies(own).end();
        picks.iter().rev().copied().find(|pick| {
            let zone = self.zone_of[pick.member];
            zone == own || has_room && held(zone) > *self.copies(zone).start()
        })
    }
}
