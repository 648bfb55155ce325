//! The register on turmoil, with its default tick of 1 ms.

use std::{
    cell::Cell,
    net::{IpAddr, Ipv4Addr},
    rc::Rc,
    time::Duration,
};

use harness::NodeId;
use tokio::task::spawn_local;
use turmoil::net::UdpSocket;

use crate::{
    datagram::{Datagram, Rpc, Workload},
    register::{Call, NODES, Platform, Versioned},
};

const PORT: u16 = 1;

struct Host {
    rpc: Rpc,
    socket: UdpSocket,
    addresses: Vec<IpAddr>,
}

impl Platform for Host {
    async fn call(&self, to: NodeId, call: Call) -> Versioned {
        let (datagram, answer) = self.rpc.begin(call);
        let address = (self.addresses[to as usize - 1], PORT);
        self.socket.send_to(&datagram, address).await.expect("it is sent");
        answer.await.expect("the node runs")
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Simulates one run, and returns the number of requests that were answered.
pub fn run(seed: u64, workload: Workload) -> u64 {
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(workload.duration * 10)
        .max_message_latency(crate::MAX_LATENCY)
        .build();

    let answered = Rc::new(Cell::new(0));
    let finished = Rc::new(Cell::new(0));
    for id in 1..=NODES {
        let answered = answered.clone();
        let finished = finished.clone();
        sim.host(format!("n{id}"), move || {
            let answered = answered.clone();
            let finished = finished.clone();
            async move {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
                let addresses = (1..=NODES).map(|id| turmoil::lookup(format!("n{id}"))).collect();
                let host = Rc::new(Host { rpc: Rpc::default(), socket, addresses });

                let beating = host.clone();
                spawn_local(async move { beating.rpc.replica.heartbeat(&*beating, id).await });

                let client = host.clone();
                spawn_local(async move {
                    client.sleep(crate::MAX_LATENCY).await;
                    let count = client.rpc.client(&*client, id, seed, workload).await;
                    answered.update(|answered| answered + count);
                    finished.update(|finished| finished + 1);
                });

                let mut datagram = Datagram::default();
                loop {
                    let (_, from) = host.socket.recv_from(&mut datagram).await?;
                    if let Some(response) = host.rpc.receive(&datagram) {
                        host.socket.send_to(&response, from).await?;
                    }
                }
            }
        });
    }

    while finished.get() < NODES {
        sim.step().expect("no host fails");
    }
    answered.get()
}
