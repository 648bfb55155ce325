//! All members but one are lost, and the operator evicts them without consensus.
//!
//! Invariant: the remaining member serves alone, with the records that it holds, and also after a restart.

use kv::{
    core::quorum::Level,
    server::{Durability, Options},
};
use sim_engine::Violation;

use super::{process::DrillProcess, violated};
use crate::servers::Run;

impl Run<'_> {
    pub(super) async fn force_eviction(&self, node: u32) -> Result<(), Violation> {
        let cluster = &self.scenario.cluster;

        // Every acknowledged write is then durable on this member, if it is a replica.
        let mut settings = self.cluster.take(node);
        settings.default_write = Level::All;
        settings.durability = Durability::Always;

        let start =
            || DrillProcess::start(&self.network, node, settings.clone(), Options::default());
        let process = start();
        self.write(node, &["SET", "before the loss", "kept"]).await?;

        self.recorder.narrate("fault", format!("all members but n{node} are lost"));
        let mut command = String::from("RING EVICT");
        for lost in (1..=cluster.nodes).filter(|id| *id != node) {
            self.cluster.take(lost);
            command += &format!(" {lost}");
        }

        let words = Vec::from_iter(command.split(' ').chain(["FORCE", "ACCEPT-LOSS"]));
        let reply = self.text(node, &words).await;
        if !reply.contains("is in force") {
            return Err(violated(format!("n{node} answers a forced eviction with {reply:?}")));
        }
        self.write(node, &["SET", "after the loss", "kept"]).await?;

        drop(process);
        let _process = start();
        // With fewer replicas than nodes, the member may never have held this key.
        if cluster.replication >= cluster.nodes as usize {
            self.await_reply(node, &["GET", "before the loss"], "kept").await?;
        }
        self.await_reply(node, &["GET", "after the loss"], "kept").await
    }
}
