//! One client runs optimistic transactions on a key that three others keep incrementing. Before that, slow scripts queue
//! for the key, and [plain and conditional commands race](super::default_levels) on others.
//!
//! Invariant: each transaction commits within a few attempts, and no increment times out behind it. Every script gets its
//! turn.
//!
//! A client whose transactions keep conflicting earns a *turn*, during which the key's other writers wait. Scripts
//! that queue for a key run together as a *group*. Simulated scripts have one command on each line.

use std::time::Duration;

use kv::{
    core::time::Micros,
    server::{Options, Settings},
};
use sim_engine::Violation;

use super::{process::DrillProcess, violated};
use crate::servers::{
    Run,
    client::{Connection, reply_parser::Reply},
};

const KEY: &str = "hot key";
const TRANSACTIONS: usize = 3;
/// Two conflicts earn a turn. The rest allows for attempts whose duration varies.
const MAX_ATTEMPTS: usize = 8;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Two runs of this script outlast the request timeout, so the third of a group has to wait for the next group.
const SLOW_SCRIPT: &str = "SLEEP 4100\nINCR KEY";

impl Run<'_> {
    pub(super) async fn contend(&self, node: u32) -> Result<(), Violation> {
        let nodes = self.scenario.cluster.nodes;
        let defaults = Settings::new("", "");
        let restart = |id| {
            let mut settings = self.cluster.take(id);
            // A turn lasts at most a quarter of the timeout, which must cover an attempt.
            settings.node.request_timeout = Micros::from_millis(8_000);
            settings.node.gc_grace = Micros(0);
            settings.node.max_in_flight = 64;
            settings.default_read = defaults.default_read;
            settings.default_write = defaults.default_write;
            DrillProcess::start(&self.network, id, settings, Options::default())
        };
        let _processes: Vec<_> = (1..=nodes).map(restart).collect();

        self.await_full_mesh().await?;
        for id in 1..=nodes {
            self.write(id, &["SET", KEY, "0"]).await?;
        }

        self.race_at_default_levels().await?;

        // The first runs alone, and the others form a group meanwhile.
        let script = || self.run_slow_script(node);
        tokio::try_join!(biased; script(), script(), script(), script())?;

        // The increments go through this node and the next two. They end only if one fails.
        let second_node = node % nodes + 1;
        let third_node = second_node % nodes + 1;
        tokio::select! {
            biased;
            result = self.run_transactions(node) => result,
            failure = self.keep_incrementing(node) => Err(failure),
            failure = self.keep_incrementing(second_node) => Err(failure),
            failure = self.keep_incrementing(third_node) => Err(failure),
        }
    }

    pub(super) async fn require_connection(&self, node: u32) -> Result<Connection, Violation> {
        let connection = self.connect(node, CLIENT_TIMEOUT).await;
        connection.ok_or_else(|| violated(format!("n{node} takes no connection")))
    }

    async fn run_slow_script(&self, node: u32) -> Result<(), Violation> {
        let mut connection = self.require_connection(node).await?;
        match connection.request(&["EVAL", SLOW_SCRIPT, "1", KEY]).await {
            Some(Reply::Integer(_)) => Ok(()),
            other => Err(violated(format!("starvation: n{node} answers a script with {other:?}"))),
        }
    }

    /// Increments the key until that fails.
    async fn keep_incrementing(&self, node: u32) -> Violation {
        let mut connection = match self.require_connection(node).await {
            Ok(connection) => connection,
            Err(violation) => return violation,
        };

        loop {
            match connection.request(&["INCR", KEY]).await {
                Some(Reply::Integer(_)) => {}
                other => {
                    return violated(format!("starvation: n{node} answers INCR with {other:?}"));
                }
            }
        }
    }

    /// Checks that each transaction commits within [`MAX_ATTEMPTS`].
    async fn run_transactions(&self, node: u32) -> Result<(), Violation> {
        let mut connection = self.require_connection(node).await?;

        'transactions: for _ in 0..TRANSACTIONS {
            for _ in 0..MAX_ATTEMPTS {
                connection.request(&["WATCH", KEY]).await;
                connection.request(&["MULTI"]).await;
                connection.request(&["INCR", KEY]).await;

                // EXEC returns an array only if the transaction has committed.
                if let Some(Reply::Array(_)) = connection.request(&["EXEC"]).await {
                    continue 'transactions;
                }
            }

            return Err(violated(format!(
                "starvation: a transaction through n{node} fails {MAX_ATTEMPTS} times beside increments"
            )));
        }
        Ok(())
    }
}
