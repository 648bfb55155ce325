//! A session's place at a node.

use std::sync::Arc;

use super::routing::Hops;
use crate::{
    core::types::Limits,
    node::{Batch, Era, io::delivery::Answers},
    server::state::Server,
};

/// Where a session's requests are served: its place at a node.
pub struct Desk {
    pub server: Arc<Server>,
    /// What the node calls the session.
    pub session: u32,
    pub answers: Arc<Answers>,
    pub batch: Batch,
    /// In which it was opened.
    pub era: Era,
    /// How long keys and values may be.
    pub limits: Limits,
    pub hops: Hops,
}

impl Desk {
    /// A new place at a node.
    pub fn open(server: Arc<Server>) -> Self {
        // No answer may be lost. There are no more than requests, of which shards take a bounded number.
        let (session, answers) = server.node.ports().sessions().open(usize::MAX);
        let era = server.node.era();
        let mut batch = server.node.batch();
        batch.set_era(era);
        let (limits, hops) = (server.node.ring().limits(), Hops::of(&server.node));
        Self { session, answers, batch, era, limits, hops, server }
    }

    /// Goes over to the node's ring, if that is newer.
    pub fn renew_hops(&mut self) {
        if self.hops.are_old(&self.server.node) {
            self.hops = Hops::of(&self.server.node);
        }
    }
}

impl Drop for Desk {
    fn drop(&mut self) {
        self.server.node.ports().sessions().close(self.session);
    }
}
