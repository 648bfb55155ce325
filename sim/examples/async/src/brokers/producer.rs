//! A client that retries on another broker.

use std::time::Duration;

use harness::{
    service::{Client, HostResult},
    workload::{Log, LogRequest},
};
use tokio::time::{sleep, timeout};

use super::{
    broker::{Broker, Call},
    entry::{Entry, EntryId},
};

const BROKER_TIMEOUT: Duration = Duration::from_millis(400);
const BACKOFF: Duration = Duration::from_millis(20);

/// Runs a client's operations against the role `broker`, and retries each until it succeeds.
pub async fn producer(client: Client<Log>) -> HostResult {
    // Sequence numbers start again after a crash, so each process needs an ID of its own.
    let mut id = EntryId { producer: client.seed(), sequence: 0 };

    // Producers start at different brokers, and stay with one for as long as it answers.
    let mut brokers = client.nodes_of("broker").cycle();
    let mut broker = brokers.nth(client.id() as usize).ok_or("there is no broker")?;

    loop {
        let operation = client.next().await;
        let call = match *operation.request() {
            LogRequest::Append(value) => {
                id.sequence += 1;
                Call::Append(Entry { id, value })
            }
            LogRequest::Read => Call::Read,
        };

        let response = loop {
            let attempt = client.call_service::<Broker>(broker, call);
            if let Ok(Ok(response)) = timeout(BROKER_TIMEOUT, attempt).await {
                break response;
            }
            broker = brokers.next().ok_or("there is no broker")?;
            sleep(BACKOFF).await;
        };
        operation.complete(Ok(response));
    }
}
