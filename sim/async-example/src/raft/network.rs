//! openraft's network traits, on the harness's RPC.

use std::{fmt, time::Duration};

use harness::{
    NodeId,
    service::{Env, Service},
    specs::Kv,
};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    alias::{SnapshotOf, VoteOf},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError},
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use tokio::time::timeout;

use super::types::Types;

/// This must exceed the slowest round trip, fsync included.
const RPC_TIMEOUT: Duration = Duration::from_millis(300);

/// A request to a peer.
#[derive(Clone)]
pub enum Rpc {
    /// Entries, or a heartbeat.
    Append(AppendEntriesRequest<Types>),
    /// A request for a vote.
    Vote(VoteRequest<Types>),
    /// A snapshot, with the leader's vote.
    Snapshot(VoteOf<Types>, SnapshotOf<Types, Kv>),
}

/// The response to the [`Rpc`] of the same name.
#[derive(Clone)]
pub enum RpcResponse {
    /// The last entry that matches, or why none does.
    Append(AppendResult<Types>),
    /// Whether the vote is granted.
    Vote(VoteResponse<Types>),
    /// The follower's vote.
    Snapshot(VoteOf<Types>),
}

// openraft's `Display` output is a fraction of the size of its `Debug` output, and stories show it.
impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(request) => write!(f, "Append({request})"),
            Self::Vote(request) => write!(f, "Vote({request})"),
            Self::Snapshot(vote, snapshot) => write!(f, "Snapshot({vote}, {})", snapshot.meta),
        }
    }
}

impl fmt::Debug for RpcResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(Ok(last)) => write!(f, "Appended({:?})", last.map(|id| id.index)),
            Self::Append(Err(error)) => write!(f, "NotAppended({error})"),
            Self::Vote(response) => write!(f, "Voted({response})"),
            Self::Snapshot(vote) => write!(f, "Installed({vote})"),
        }
    }
}

pub(super) struct Network<S: Service>(pub(super) Env<S>);

pub(super) struct Peer<S: Service> {
    env: Env<S>,
    id: NodeId,
}

impl<S: Service<Call = Rpc, Answer = RpcResponse>> RaftNetworkFactory<Types> for Network<S> {
    type Network = Peer<S>;

    async fn new_client(&mut self, id: NodeId, (): &()) -> Peer<S> {
        Peer { env: self.0.clone(), id }
    }
}

impl<S: Service<Call = Rpc, Answer = RpcResponse>> Peer<S> {
    async fn call(&self, rpc: Rpc) -> Result<RpcResponse, NetworkError<Types>> {
        let response = timeout(RPC_TIMEOUT, self.env.call(self.id, rpc)).await;
        response.map_err(|elapsed| NetworkError::new(&elapsed))
    }
}

impl<S: Service<Call = Rpc, Answer = RpcResponse>> RaftNetworkV2<Types> for Peer<S> {
    type SnapshotData = Kv;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        match self.call(Rpc::Append(request)).await? {
            RpcResponse::Append(result) => Ok(result),
            other => unreachable!("{other:?} answers an append"),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(Rpc::Vote(request)).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => unreachable!("{other:?} answers a vote"),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Kv>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match self.call(Rpc::Snapshot(vote, snapshot)).await? {
            RpcResponse::Snapshot(vote) => Ok(SnapshotResponse::new(vote)),
            other => unreachable!("{other:?} answers a snapshot"),
        }
    }
}
