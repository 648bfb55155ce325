//! The callers of a [`Server`]: a client with a session, and the administrator's steps.

use std::{collections::VecDeque, time::Duration};

use harness::{
    NodeId,
    service::{Client, Control, Env, HostResult, Service},
    specs::Kv,
};
use openraft::alias::LogIdOf;
use tokio::time::{sleep, timeout};

use super::{
    server::{Answer, Call, SERVER_ROLE, Server},
    types::{Command, CommandId, RENUMBERED_RETRY, REUSED_SESSION, Types},
};

/// This must exceed the round trip to the leader plus a commit.
const CALL_TIMEOUT: Duration = Duration::from_millis(600);
/// The pause before the next server is tried, which keeps callers from spinning during an election.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Finds the leader, and remembers it.
struct Router<S: Service> {
    env: Env<S>,
    /// The founders and every leader named since, with the last known leader first.
    servers: VecDeque<NodeId>,
}

impl<S: Service> Router<S> {
    fn new(env: &Env<S>) -> Self {
        let mut servers: VecDeque<_> = env.nodes_of(SERVER_ROLE).collect();

        // With a fixed order, every attempt at a step could spend its time on the same removed server.
        let first = env.seed() % servers.len() as u64;
        servers.rotate_left(first as usize);
        Self { env: env.clone(), servers }
    }

    /// Calls the last known leader. Returns `None` after a timeout or a redirect, when the call may still take effect.
    async fn attempt(&mut self, call: Call) -> Option<Answer> {
        let answer = self.env.call_service::<Server>(self.servers[0], call);
        match timeout(CALL_TIMEOUT, answer).await {
            Ok(Answer::Redirect(Some(leader))) => {
                self.servers.rotate_left(1);
                self.servers.retain(|server| *server != leader);
                self.servers.push_front(leader);
            }
            Ok(Answer::Redirect(None)) | Err(_) => self.servers.rotate_left(1),
            Ok(answer) => return Some(answer),
        }
        None
    }

    /// Repeats a membership change until a leader answers it, and returns the entry of the new membership.
    async fn reconfigure(&mut self, change: Call) -> Result<LogIdOf<Types>, String> {
        loop {
            match self.attempt(change.clone()).await {
                Some(Answer::Reconfigured(membership)) => return Ok(membership),
                Some(Answer::Failed(error)) => return Err(error),
                Some(other) => unreachable!("{other:?} answers a membership change"),
                None => sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Runs a client that retries each operation until it succeeds. Its session makes a write take effect once.
pub async fn run_client(client: Client<Kv>) -> HostResult {
    let mut router = Router::new(&client);

    // The sequence number does not survive a crash, so each start needs a new session.
    let session = if client.has_flag(REUSED_SESSION) { client.id().into() } else { client.seed() };
    let mut id = CommandId { client: session, sequence: 0 };

    loop {
        let operation = client.next().await;
        id.sequence += 1;

        let response = loop {
            let command = Command { request: operation.request().clone(), id: Some(id) };
            if let Some(Answer::Executed(response)) = router.attempt(Call::Execute(command)).await {
                break response;
            }

            if client.has_flag(RENUMBERED_RETRY) {
                id.sequence += 1;
            }
            sleep(RETRY_DELAY).await;
        };
        operation.complete(Ok(response));
    }
}

/// Makes a spare a learner, and a voter once it has caught up. After an error either may have happened, and it is safe to repeat.
pub async fn add_voter(control: Control, node: NodeId) -> HostResult {
    let mut router = Router::new(&control);
    let membership = router.reconfigure(Call::AddLearner(node)).await?;
    router.reconfigure(Call::Promote { node, membership }).await?;
    Ok(())
}

/// Removes a voter, which may be the leader. After an error it may have been removed, and it is safe to repeat.
pub async fn remove_voter(control: Control, node: NodeId) -> HostResult {
    Router::new(&control).reconfigure(Call::Remove(node)).await?;
    Ok(())
}
