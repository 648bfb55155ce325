//! A key-value store on openraft, as published. It takes snapshots, compacts its log, and restarts from both.
//!
//! [`RaftKv`] has fixed members, and serves the harness's requests. [`Server`] changes its members, and has clients of its own.

mod client;
mod machine;
mod network;
mod replica;
mod server;
mod storage;
mod types;

use std::collections::BTreeSet;

use harness::{
    NodeId, Spec as _,
    service::{Env, Refusal, Service},
    specs::{Kv, KvRequest, KvResponse},
};
use openraft::ReadPolicy;

use self::replica::Replica;
pub use self::{
    client::{add_voter, remove_voter, run_client},
    machine::Machine,
    network::{Rpc, RpcResponse},
    server::{Answer, Call, SERVER_ROLE, Server},
    storage::Record,
    types::{
        Command, EARLY_ACKNOWLEDGEMENT, RENUMBERED_RETRY, REUSED_SESSION, SHARED_FIRST_ENTRY,
        SPARE_BOOTSTRAPS, Types, UNCONFIRMED_READ, VOLATILE_VOTE,
    },
};

/// A node of the store.
pub struct RaftKv {
    env: Env<Self>,
    replica: Replica<Self>,
}

impl RaftKv {
    /// Returns the term that this node leads, if it believes that it does.
    pub fn leader_term(&self) -> Option<u64> {
        self.replica.leader_term()
    }

    /// Returns the replicated state.
    pub fn contents(&self) -> Kv {
        self.replica.contents()
    }
}

impl Service for RaftKv {
    type Call = Rpc;
    type Answer = RpcResponse;
    type Record = Record;
    type Spec = Kv;

    async fn start(env: Env<Self>, recovered: Vec<Record>) -> Self {
        let members: BTreeSet<_> = env.nodes().collect();
        let founders = env.has_flag(SHARED_FIRST_ENTRY).then(|| members.clone());
        let replica = Replica::start(&env, founders, recovered).await;

        if !replica.raft.is_initialized().await.expect("openraft runs") {
            replica.raft.initialize(members).await.expect("a new node can be initialized");
        }
        Self { env, replica }
    }

    async fn request(&self, request: KvRequest) -> Result<KvResponse, Refusal> {
        let raft = &self.replica.raft;
        self.leader_term().ok_or(Refusal::Rejected)?;

        if Kv::is_read_only(&request) {
            if !self.env.has_flag(UNCONFIRMED_READ) {
                let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                confirmed.map_err(|_| Refusal::Rejected)?;
            }
            return Ok(self.contents().apply(&request));
        }

        // An entry that a deposed leader has appended may still commit.
        let written = raft.client_write(Command { request, id: None }).await;
        let written = written.map_err(|_| Refusal::Unknown)?;
        Ok(written.data.expect("a command has a response"))
    }

    async fn serve(&self, _: NodeId, rpc: Rpc) -> Option<RpcResponse> {
        Some(self.replica.serve(rpc).await)
    }

    fn status(&self) -> Option<String> {
        Some(self.replica.status())
    }

    fn describe_call(rpc: &Rpc) -> Option<String> {
        rpc.describe()
    }

    fn describe_answer(response: &RpcResponse) -> Option<String> {
        response.describe()
    }
}
