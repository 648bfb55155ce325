//! A client that makes one call for each step of a transaction.

use std::time::Duration;

use harness::{
    service::{Client, HostResult, Refusal},
    workload::{Transaction, Transactions},
};
use tokio::time::timeout;

use super::{
    protocol::{Answer, Call},
    server::Server,
};

const SERVER_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs a client's transactions against the role `server`, each at most once.
pub async fn client(client: Client<Transactions>) -> HostResult {
    loop {
        let operation = client.next().await;
        let outcome = run(&client, operation.request()).await;
        operation.complete(outcome);
    }
}

/// Runs a transaction, and returns the list of each read.
async fn run(
    client: &Client<Transactions>,
    Transaction(accesses): &Transaction,
) -> Result<Vec<Vec<u64>>, Refusal> {
    // Until the commit is sent, a transaction that fails is certain to have no effect.
    let Some(Answer::Begun(id)) = call(client, Call::Begin).await else {
        return Err(Refusal::Rejected);
    };

    let mut lists = Vec::new();
    for &access in accesses {
        match call(client, Call::Access(id, access)).await {
            Some(Answer::List(list)) => lists.push(list),
            Some(Answer::Appended) => {}
            _ => return Err(Refusal::Rejected),
        }
    }

    match call(client, Call::Commit(id)).await {
        Some(Answer::Committed) => Ok(lists),
        Some(Answer::Conflict) => Err(Refusal::Rejected),
        // Even `NotOpen` proves nothing: it may answer a duplicate of a commit that succeeded before a crash.
        _ => Err(Refusal::Unknown),
    }
}

/// Returns the server's answer, or `None` after a timeout.
async fn call(client: &Client<Transactions>, call: Call) -> Option<Answer> {
    let server = *client.nodes_of("server").start();
    timeout(SERVER_TIMEOUT, client.call_service::<Server>(server, call)).await.ok()
}
