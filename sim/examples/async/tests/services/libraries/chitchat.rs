//! chitchat, with its own choice of peers and its failure detector.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use async_trait::async_trait;
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ProtocolVersion, spawn_chitchat,
    transport::{RecvOutcome, SendOutcome, Socket, Transport},
};
use harness::{
    Sim,
    net::UdpSocket,
    service::{Async, Env, Refusal, Service},
};
use tokio::sync::Mutex;

thread_local! {
    /// The messages that this run has sent. Their encoding is private, so a datagram has an index here, and their `Debug` output.
    static SENT: RefCell<Vec<Option<ChitchatEnvelope>>> = const { RefCell::new(Vec::new()) };
}

struct SimulatedTransport;

#[async_trait]
impl Transport for SimulatedTransport {
    async fn open(&self, address: SocketAddr) -> Result<Box<dyn Socket>> {
        let socket = UdpSocket::bind(address).await?;
        Ok(Box::new(SimulatedSocket { socket, buffer: vec![0; 1 << 16] }))
    }
}

struct SimulatedSocket {
    socket: UdpSocket,
    buffer: Vec<u8>,
}

#[async_trait]
impl Socket for SimulatedSocket {
    fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.socket.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> Result<SendOutcome> {
        let mut bytes = SENT.with_borrow(Vec::len).to_le_bytes().to_vec();
        bytes.extend(format!("{envelope:?}").bytes().take(1_000));
        SENT.with_borrow_mut(|sent| sent.push(Some(envelope)));

        Ok(SendOutcome { num_bytes_sent: self.socket.send_to(&bytes, to).await? })
    }

    async fn recv(&mut self) -> Result<RecvOutcome> {
        loop {
            let (num_bytes_received, from_addr) = self.socket.recv_from(&mut self.buffer).await?;
            let index = usize::from_le_bytes(self.buffer[..8].try_into()?);
            if let Some(envelope) = SENT.with_borrow_mut(|sent| sent[index].take()) {
                return Ok(RecvOutcome { from_addr, envelope, num_bytes_received });
            }
        }
    }
}

struct Member {
    _handle: ChitchatHandle,
    state: Arc<Mutex<Chitchat>>,
}

fn address_of(node: u32) -> SocketAddr {
    ([10, 0, 0, node as u8], 7280).into()
}

impl Service for Member {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let generation = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
        let address = address_of(env.id());
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(env.name_of(env.id()), generation, address),
            cluster_id: "test".into(),
            gossip_interval: Duration::from_millis(500),
            listen_addr: address,
            seed_nodes: vec![address_of(1).to_string()],
            failure_detector_config: FailureDetectorConfig {
                initial_interval: Duration::from_millis(500),
                max_interval: Duration::from_secs(2),
                ..FailureDetectorConfig::default()
            },
            marked_for_deletion_grace_period: Duration::from_secs(3_600),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };

        let values = vec![("token".into(), rand::random::<u32>().to_string())];
        let handle = spawn_chitchat(config, values, &SimulatedTransport).await.unwrap();
        Self { state: handle.chitchat(), _handle: handle }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Returns the token of each member that a node considers live.
fn live_tokens(node: &Async<Member>) -> Option<BTreeMap<ChitchatId, Option<String>>> {
    let state = node.service()?.state.try_lock().ok()?;
    let token = |id| Some(state.node_state(id)?.get("token")?.to_owned());
    Some(state.live_nodes().map(|id| (id.clone(), token(id))).collect())
}

fn sim() -> Sim<Async<Member>> {
    let sees_all = |nodes: &[&Async<Member>]| {
        nodes.iter().all(|node| live_tokens(node).is_some_and(|tokens| tokens.len() == nodes.len()))
    };

    let sim = Sim::new().hooks(hooks::install()).nodes(3..=6).aimed_runs(1);
    sim.converges(live_tokens).eventually("all members are live", sees_all)
}

#[test]
fn members_converge() {
    sim().seeds(20).check();
}

#[test]
fn logs_repeat_in_another_process() {
    crate::assert_same_logs_in_another_process(sim());
}
