//! A member of whose journal something is lost: whom it can ask for another place.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use tracing::warn;

use crate::{
    core::{
        ring::Ring,
        types::{NodeId, Slot},
    },
    journal::{self, corruption::Damage},
    node::durability::recovery::Recovered,
};

/// A member of which something is lost.
#[derive(Debug)]
pub struct Damaged {
    /// What can be read.
    pub recovered: Recovered,
    /// What can't.
    pub damage: Vec<Damage>,
    /// The others took it for dead, as far as the journal still tells.
    pub was_evicted: bool,
}

impl Damaged {
    /// Whom it can ask for a place as another member. None, where a loss is accepted and nobody else has what it had, or
    /// it is to form a cluster of its own.
    ///
    /// # Errors
    ///
    /// Nobody else has what it had, as far as it knows: an operator has to decide.
    pub fn others(&self, is_loss_accepted: bool, forms_alone: bool) -> Result<Vec<String>> {
        let what = journal::Error::Damaged(self.damage.clone());
        if is_loss_accepted && forms_alone {
            warn!(
                "{what}; this process forms a cluster of its own with the {} records that can be read",
                self.recovered.counts().0
            );
            return Ok(Vec::new());
        }
        let (Some(me), Some(ring)) = (self.recovered.member(), self.recovered.ring()) else {
            bail!(
                "{what}; this includes which member it was: start with an empty --data folder, and --join; or, if nobody else has \
                 what it held, with --accept-loss and no other address in --initial-cluster, to go on with the {} records that \
                 can be read",
                self.recovered.counts().0
            );
        };
        ensure!(
            ring.members().contains_key(&me) || self.was_evicted || self.recovered.counts().0 > 0,
            "{what}; the journal is of {me}, which has left its cluster; the other members have what it held. To join as a new \
             member, give an empty folder (--data), and --join"
        );
        let alone = only_owner(ring, me);
        if alone > 0 && !is_loss_accepted {
            bail!(
                "{what}; {me} is the only owner of {alone} of {} slots, so what is damaged there is nowhere else: \
                 nothing was changed; put a copy of the folder back, or start with --accept-loss to go on with the {} \
                 records that can be read",
                ring.size(),
                self.recovered.counts().0,
            );
        }
        let others = ring.members().iter().filter(|(id, _)| **id != me);
        let others: Vec<String> = others.map(|(_, member)| member.address.clone()).collect();
        warn!(
            "{what}; none of it is served: this process comes back as another member than {me}, with the {} records \
             that can be read as a head start. If no member is left that could take it in, start one process with \
             --accept-loss, and with no other address in --initial-cluster: the others come to it",
            self.recovered.counts().0
        );
        Ok(others)
    }
}

/// Of how many slots nobody else is an owner.
pub fn only_owner(ring: &Arc<Ring>, me: NodeId) -> usize {
    let slots = (0..ring.size()).map(Slot);
    slots.filter(|slot| ring.owners(*slot).all().iter().all(|owner| *owner == me)).count()
}
