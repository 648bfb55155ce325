//! The register on madsim.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use harness::NodeId;
use madsim::{Config, net::Endpoint, runtime::Runtime, task::spawn_local};

use crate::{
    datagram::{Datagram, Rpc, Workload},
    register::{Call, NODES, Platform, Versioned},
};

const TAG: u64 = 0;

fn address(id: NodeId) -> SocketAddr {
    ([10, 0, 0, id as u8], 1).into()
}

struct Host {
    rpc: Rpc,
    socket: Endpoint,
}

impl Platform for Host {
    async fn call(&self, to: NodeId, call: Call) -> Versioned {
        let (datagram, answer) = self.rpc.begin(call);
        self.socket.send_to(address(to), TAG, &datagram).await.expect("it is sent");
        answer.await.expect("the node runs")
    }

    async fn sleep(&self, duration: Duration) {
        madsim::time::sleep(duration).await;
    }
}

async fn node(id: NodeId, seed: u64, workload: Workload) -> u64 {
    let socket = Endpoint::bind(address(id)).await.expect("the port is free");
    let host = Arc::new(Host { rpc: Rpc::default(), socket });

    let beating = host.clone();
    spawn_local(async move { beating.rpc.replica.heartbeat(&*beating, id).await });

    let server = host.clone();
    spawn_local(async move {
        let mut datagram = Datagram::default();
        while let Ok((_, from)) = server.socket.recv_from(TAG, &mut datagram).await {
            if let Some(response) = server.rpc.receive(&datagram) {
                server.socket.send_to(from, TAG, &response).await.expect("it is sent");
            }
        }
    });

    let client = spawn_local(async move {
        host.sleep(crate::MAX_LATENCY).await;
        host.rpc.client(&*host, id, seed, workload).await
    });
    client.await.expect("the client does not panic")
}

/// Simulates one run, and returns the number of requests that were answered.
pub fn run(seed: u64, workload: Workload) -> u64 {
    let mut config = Config::default();
    config.net.send_latency = Duration::from_micros(100)..crate::MAX_LATENCY;
    let runtime = Runtime::with_seed_and_config(seed, config);

    let start =
        |id| runtime.create_node().ip(address(id).ip()).build().spawn(node(id, seed, workload));
    let clients: Vec<_> = (1..=NODES).map(start).collect();
    let answered = runtime.block_on(futures_util::future::join_all(clients));
    answered.into_iter().map(|count| count.expect("the node does not panic")).sum()
}
