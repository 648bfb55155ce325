//! An instance of openraft, with its storage and network.

use std::{collections::BTreeSet, sync::Arc};

use harness::{
    NodeId,
    service::{Env, Service},
    specs::Kv,
};
use openraft::{Config, Raft, SnapshotPolicy, async_runtime::WatchReceiver as _};

use super::{
    network::{CarriesRpc, Network, Rpc, RpcResponse},
    storage::{Record, Storage},
    types::{SeededRuntime, Types},
};

pub(super) struct Replica<S: Service<Record = Record>> {
    pub(super) raft: Raft<Types, Storage<S>>,
    storage: Storage<S>,
}

/// Returns a configuration in which a run of a few seconds has elections, snapshots and compactions.
fn config() -> Config {
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 300,
        election_timeout_max: 600,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(10),
        max_in_snapshot_log_to_keep: 2,
        replication_lag_threshold: 10,
        ..Config::default()
    };
    config.validate().expect("the configuration is valid")
}

impl<S: CarriesRpc + Service<Record = Record>> Replica<S> {
    /// Starts openraft. With `founders`, the log begins with that membership, in an entry that is the same on every node.
    pub(super) async fn start(
        env: &Env<S>,
        founders: Option<BTreeSet<NodeId>>,
        recovered: Vec<Record>,
    ) -> Self {
        let storage = Storage::recover(env.clone(), founders, recovered);
        let network = Network(env.clone());

        let raft =
            Raft::new(env.id(), Arc::new(config()), network, storage.clone(), storage.clone());
        let raft = SeededRuntime::scope(env.seed(), raft).await.expect("openraft starts");
        Self { raft, storage }
    }

    pub(super) async fn serve(&self, rpc: Rpc) -> RpcResponse {
        const RUNS: &str = "openraft has had no fatal error";
        match rpc {
            Rpc::Append(request) => {
                RpcResponse::Append(self.raft.append_entries(request).await.expect(RUNS))
            }
            Rpc::Vote(request) => RpcResponse::Vote(self.raft.vote(request).await.expect(RUNS)),
            Rpc::Snapshot(vote, snapshot) => {
                let response = self.raft.install_full_snapshot(vote, snapshot).await.expect(RUNS);
                RpcResponse::Snapshot(response.vote)
            }
        }
    }

    pub(super) fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| metrics.vote.leader_id.term)
    }

    pub(super) fn contents(&self) -> Kv {
        self.storage.contents()
    }

    pub(super) fn status(&self) -> String {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        format!("{:?} in term {}", metrics.state, metrics.vote.leader_id.term)
    }
}
