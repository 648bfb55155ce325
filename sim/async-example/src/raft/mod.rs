//! A key-value store on openraft, as published. It takes snapshots, compacts its log, and restarts from both.

mod network;
mod storage;
mod types;

use std::{collections::BTreeSet, sync::Arc};

use harness::{
    NodeId, Spec as _,
    service::{Env, Refusal, Service},
    specs::{Kv, KvRequest, KvResponse},
};
use openraft::{Config, Raft, ReadPolicy, SnapshotPolicy, async_runtime::WatchReceiver as _};

use self::{network::Network, storage::Storage, types::SeededRuntime};
pub use self::{
    network::{Rpc, RpcResponse},
    storage::Record,
    types::{
        Command, EARLY_ACKNOWLEDGEMENT, SHARED_FIRST_ENTRY, Types, UNCONFIRMED_READ, VOLATILE_VOTE,
    },
};

/// A node of the store.
pub struct RaftKv {
    env: Env<Self>,
    raft: Raft<Types, Storage<Self>>,
    storage: Storage<Self>,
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

impl RaftKv {
    /// Returns the term that this node leads, if it believes that it does.
    pub fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| metrics.vote.leader_id.term)
    }

    /// Returns the replicated state.
    pub fn contents(&self) -> Kv {
        self.storage.contents()
    }
}

impl Service for RaftKv {
    type Call = Rpc;
    type Answer = RpcResponse;
    type Record = Record;
    type Spec = Kv;

    async fn start(env: Env<Self>, recovered: Vec<Record>) -> Self {
        let (storage, network) = (Storage::recover(env.clone(), recovered), Network(env.clone()));
        let raft =
            Raft::new(env.id(), Arc::new(config()), network, storage.clone(), storage.clone());
        let raft = SeededRuntime::scope(env.seed(), raft).await.expect("openraft starts");
        if !raft.is_initialized().await.expect("openraft runs") {
            let members: BTreeSet<_> = env.nodes().collect();
            raft.initialize(members).await.expect("a new node can be initialized");
        }
        Self { env, raft, storage }
    }

    async fn request(&self, request: KvRequest) -> Result<KvResponse, Refusal> {
        self.leader_term().ok_or(Refusal::Rejected)?;
        if Kv::is_read_only(&request) {
            if !self.env.has_flag(UNCONFIRMED_READ) {
                let confirmed = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                confirmed.map_err(|_| Refusal::Rejected)?;
            }
            return Ok(self.contents().apply(&request));
        }
        // An entry that a deposed leader has appended may still commit.
        let written =
            self.raft.client_write(Command(request)).await.map_err(|_| Refusal::Unknown)?;
        Ok(written.data.expect("a command has a response"))
    }

    async fn serve(&self, _: NodeId, rpc: Rpc) -> Option<RpcResponse> {
        const RUNS: &str = "openraft has had no fatal error";
        Some(match rpc {
            Rpc::Append(request) => {
                RpcResponse::Append(self.raft.append_entries(request).await.expect(RUNS))
            }
            Rpc::Vote(request) => RpcResponse::Vote(self.raft.vote(request).await.expect(RUNS)),
            Rpc::Snapshot(vote, snapshot) => RpcResponse::Snapshot(
                self.raft.install_full_snapshot(vote, snapshot).await.expect(RUNS).vote,
            ),
        })
    }

    fn status(&self) -> Option<String> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        Some(format!("{:?} in term {}", metrics.state, metrics.vote.leader_id.term))
    }

    fn describe_call(rpc: &Rpc) -> Option<String> {
        let is_heartbeat = matches!(rpc, Rpc::Append(request) if request.entries.is_empty());
        (!is_heartbeat).then(|| format!("{rpc:?}"))
    }

    fn describe_answer(response: &RpcResponse) -> Option<String> {
        (!matches!(response, RpcResponse::Append(Ok(_)))).then(|| format!("{response:?}"))
    }
}
