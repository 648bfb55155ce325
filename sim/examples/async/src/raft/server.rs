//! A server whose cluster grows and shrinks, and that clients and the administrator reach by RPC.

use std::{collections::BTreeSet, error::Error};

use harness::{
    NodeId, Spec as _,
    service::{Env, Refusal, Service},
    specs::{Kv, KvResponse},
};
use openraft::{
    ChangeMembers, ReadPolicy, alias::LogIdOf, async_runtime::WatchReceiver as _,
    raft::Precondition,
};

use super::{
    network::{Rpc, RpcResponse},
    replica::Replica,
    storage::Record,
    types::{Command, SPARE_BOOTSTRAPS, Types},
};

/// The name of the role in which clients and the administrator look for servers.
pub const SERVER_ROLE: &str = "server";

/// A request to a [`Server`]. Only the leader serves those that are not from a peer.
#[derive(Clone, Debug)]
pub enum Call {
    /// A request from a peer.
    Raft(Rpc),
    /// Reads or writes the map.
    Execute(Command),
    /// Adds a learner, and waits until it has caught up. A voter stays a voter.
    AddLearner(NodeId),
    /// Makes a learner a voter.
    Promote {
        /// The learner.
        node: NodeId,
        /// The membership that must still be the latest, so that a delayed call cannot undo a removal.
        membership: LogIdOf<Types>,
    },
    /// Removes a voter, if it is one.
    Remove(NodeId),
}

/// The response to a [`Call`].
#[derive(Clone, Debug)]
pub enum Answer {
    /// The response to a peer.
    Raft(RpcResponse),
    /// The command has taken effect, now or at an earlier attempt.
    Executed(KvResponse),
    /// The new membership is committed, in this entry.
    Reconfigured(LogIdOf<Types>),
    /// The server is not the leader, and names it if it can. The call may still take effect.
    Redirect(Option<NodeId>),
    /// The leader could not complete the call, which may still take effect.
    Failed(String),
}

impl From<Rpc> for Call {
    fn from(rpc: Rpc) -> Self {
        Self::Raft(rpc)
    }
}

impl TryFrom<Answer> for RpcResponse {
    type Error = ();

    fn try_from(answer: Answer) -> Result<Self, ()> {
        if let Answer::Raft(response) = answer { Ok(response) } else { Err(()) }
    }
}

/// A node of a store with a changing membership.
pub struct Server {
    env: Env<Self>,
    replica: Replica<Self>,
}

impl Server {
    /// Returns the number of this node.
    pub fn id(&self) -> NodeId {
        self.env.id()
    }

    /// Returns the sets of voters in this node's latest membership: two during a change, and otherwise one.
    pub fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.replica.raft.server_metrics();
        metrics.borrow_watched().membership_config.get_joint_config().clone()
    }

    /// Returns the replicated map.
    pub fn contents(&self) -> Kv {
        self.replica.contents()
    }

    async fn dispatch(&self, call: Call) -> Result<Answer, Box<dyn Error>> {
        let raft = &self.replica.raft;
        let reconfigured = match call {
            Call::Raft(rpc) => return Ok(Answer::Raft(self.replica.serve(rpc).await)),
            Call::Execute(command) => return self.execute(command).await.map(Answer::Executed),
            Call::AddLearner(node) => raft.add_learner(node, (), true).await?,
            Call::Promote { node, membership } => {
                let change = ChangeMembers::AddVoterIds([node].into());
                let is_latest =
                    Precondition::LastMembershipLogId { last_membership_log_id: Some(membership) };
                raft.change_membership_if(change, false, [is_latest]).await?
            }
            Call::Remove(node) => {
                let is_leader_itself = node == self.id() && self.replica.leader_term().is_some();
                self.env.sometimes("a leader removes itself", is_leader_itself);
                raft.change_membership(ChangeMembers::RemoveVoters([node].into()), false).await?
            }
        };
        Ok(Answer::Reconfigured(reconfigured.log_id))
    }

    async fn execute(&self, command: Command) -> Result<KvResponse, Box<dyn Error>> {
        if Kv::is_read_only(&command.request) {
            self.replica.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
            return Ok(self.contents().apply(&command.request));
        }

        let written = self.replica.raft.client_write(command).await?;
        Ok(written.data.expect("a command has a response"))
    }
}

impl Service for Server {
    type Call = Call;
    type Answer = Answer;
    type Record = Record;
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<Record>) -> Self {
        // A spare starts with an empty log, and is idle until a leader replicates to it.
        let founders = if env.nodes().contains(&env.id()) {
            Some(env.nodes().collect())
        } else {
            env.has_flag(SPARE_BOOTSTRAPS).then(|| [env.id()].into())
        };

        let replica = Replica::start(&env, founders, recovered).await;
        Self { env, replica }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, _: NodeId, call: Call) -> Option<Answer> {
        let error = match self.dispatch(call).await {
            Ok(answer) => return Some(answer),
            Err(error) => error,
        };

        // A leader reports its error. Any other server sends the caller on.
        let leader = self.replica.raft.server_metrics().borrow_watched().current_leader;
        if leader == Some(self.id()) {
            Some(Answer::Failed(error.to_string()))
        } else {
            Some(Answer::Redirect(leader))
        }
    }

    fn status(&self) -> Option<String> {
        Some(format!("{} with voters {:?}", self.replica.status(), self.voters()))
    }

    fn describe_call(call: &Call) -> Option<String> {
        match call {
            Call::Raft(rpc) => rpc.describe(),
            Call::Execute(command) => Some(command.to_string()),
            _ => Some(format!("{call:?}")),
        }
    }

    fn describe_answer(answer: &Answer) -> Option<String> {
        match answer {
            Answer::Raft(response) => response.describe(),
            _ => Some(format!("{answer:?}")),
        }
    }
}
