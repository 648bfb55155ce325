//! openraft's network traits, on the harness's RPC.

use std::{fmt, time::Duration};

use harness::{
    NodeId,
    service::{Env, Service},
};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    alias::{SnapshotOf, VoteOf},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError},
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use tokio::time::timeout;

use super::{machine::Machine, types::Types};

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
    Snapshot(VoteOf<Types>, SnapshotOf<Types, Machine>),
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

impl Rpc {
    /// Returns the text for stories, which omit heartbeats.
    pub(super) fn describe(&self) -> Option<String> {
        let is_heartbeat = matches!(self, Self::Append(request) if request.entries.is_empty());
        (!is_heartbeat).then(|| format!("{self:?}"))
    }
}

impl RpcResponse {
    /// Returns the text for stories, which omit successful appends.
    pub(super) fn describe(&self) -> Option<String> {
        (!matches!(self, Self::Append(Ok(_)))).then(|| format!("{self:?}"))
    }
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

/// A service whose messages include those of openraft.
pub(super) trait CarriesRpc: Service<Call: From<Rpc>, Answer: TryInto<RpcResponse>> {}

impl<S: Service<Call: From<Rpc>, Answer: TryInto<RpcResponse>>> CarriesRpc for S {}

pub(super) struct Network<S: Service>(pub(super) Env<S>);

pub(super) struct Peer<S: Service> {
    env: Env<S>,
    id: NodeId,
}

impl<S: CarriesRpc> RaftNetworkFactory<Types> for Network<S> {
    type Network = Peer<S>;

    async fn new_client(&mut self, id: NodeId, (): &()) -> Peer<S> {
        Peer { env: self.0.clone(), id }
    }
}

impl<S: CarriesRpc> Peer<S> {
    async fn call(&self, rpc: Rpc) -> Result<RpcResponse, NetworkError<Types>> {
        let answer = timeout(RPC_TIMEOUT, self.env.call(self.id, rpc.into())).await;
        let answer = answer.map_err(|elapsed| NetworkError::new(&elapsed))?;
        Ok(answer.try_into().ok().expect("a peer answers an RPC with its response"))
    }
}

impl<S: CarriesRpc> RaftNetworkV2<Types> for Peer<S> {
    type SnapshotData = Machine;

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
        snapshot: SnapshotOf<Types, Machine>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match self.call(Rpc::Snapshot(vote, snapshot)).await? {
            RpcResponse::Snapshot(vote) => Ok(SnapshotResponse::new(vote)),
            other => unreachable!("{other:?} answers a snapshot"),
        }
    }
}
