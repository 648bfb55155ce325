//! Graceful stops during the load.
//!
//! Invariants: the process exits in time, and a power failure after that loses nothing, with any durability setting.

use std::time::Duration;

use madsim::{task::spawn, time::sleep};

use crate::{scenario::edge_cases::GracefulStop, servers::Run};

impl Run<'_> {
    /// Moves a node or stops some gracefully, of which a scenario has at most one. Returns when all run again.
    pub(in crate::servers) async fn restart_nodes(&self) {
        self.move_address().await;
        self.stop_gracefully().await;
    }

    async fn stop_gracefully(&self) {
        let mut tasks = Vec::new();
        for &GracefulStop { node, at_ms, for_ms } in &self.scenario.cluster.tuning.graceful_stops {
            let cluster = self.cluster.clone();
            let load = Duration::from_millis(self.scenario.heal_at_ms);
            tasks.push(spawn(async move {
                sleep(Duration::from_millis(at_ms)).await;
                // A pause or a hung disk may delay the exit until the faults heal.
                cluster.stop_gracefully(node, load).await;
                sleep(Duration::from_millis(for_ms)).await;
                cluster.release(node);
            }));
        }

        for task in tasks {
            task.await.expect("a stop does not panic");
        }
    }
}
