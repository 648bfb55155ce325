//! tonic's client and server on the harness's streams.

use std::{cell::Cell, rc::Rc, time::Duration};

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service},
};
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

/// A node that checks the health of the next one, over gRPC.
struct Monitor {
    is_peer_healthy: Rc<Cell<bool>>,
}

impl Service for Monitor {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let (_, server) = tonic_health::server::health_reporter();
        tokio::spawn(env.listen(50_051).unwrap().serve_http(server));

        let peer = env.id() % env.nodes().end() + 1;
        let endpoint = Endpoint::try_from(format!("http://n{peer}:50051")).unwrap();
        let mut client = HealthClient::new(endpoint.connect_with_connector_lazy(env.connector()));

        let is_peer_healthy = Rc::new(Cell::new(false));
        let result = is_peer_healthy.clone();
        tokio::task::spawn_local(async move {
            loop {
                let check = client.check(HealthCheckRequest::default());
                result.set(matches!(timeout(Duration::from_secs(1), check).await, Ok(Ok(_))));
                env.sometimes("a check fails", !result.get());
                sleep(Duration::from_millis(250)).await;
            }
        });
        Self { is_peer_healthy }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

#[test]
fn grpc_channels_recover_from_faults() {
    let is_healthy =
        |node: &&Async<Monitor>| node.service().is_some_and(|it| it.is_peer_healthy.get());
    Sim::<Async<Monitor>>::new()
        .seeds(20)
        .reaches("a check fails")
        .eventually("every peer is healthy", move |nodes| nodes.iter().all(is_healthy))
        .check();
}
