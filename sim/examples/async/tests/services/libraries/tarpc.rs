//! tarpc, with its deadlines on std's clock and its random trace ids.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::StreamExt as _;
use harness::{
    Role, Sim, Spec as _,
    net::{TcpListener, TcpStream},
    service::{Async, Client, Env, HostResult, Refusal, Service},
    specs::{Counter, CounterRequest},
};
use tarpc::{
    client::RpcError,
    context::{self, Context},
    serde_transport::Transport,
    server::{BaseChannel, Channel as _},
    tokio_serde::formats::Json,
};

const DEADLINE: Duration = Duration::from_millis(300);

#[tarpc::service]
trait Counting {
    async fn apply(request: CounterRequest) -> u64;
}

#[derive(Clone)]
struct Server {
    env: Env<Self>,
    counter: Arc<Mutex<Counter>>,
}

impl Counting for Server {
    async fn apply(self, context: Context, request: CounterRequest) -> u64 {
        let left = context.deadline.saturating_duration_since(Instant::now());
        assert!(left <= DEADLINE, "{left:?} are left");

        let value = self.counter.lock().unwrap().apply(&request);
        self.env.append(request);
        self.env.sync().await;
        value
    }
}

impl Service for Server {
    type Call = ();
    type Answer = ();
    type Record = CounterRequest;
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<CounterRequest>) -> Self {
        let mut counter = Counter::default();
        for request in &recovered {
            counter.apply(request);
        }
        let server = Self { env, counter: Arc::new(Mutex::new(counter)) };

        let listener = TcpListener::bind("0.0.0.0:9000").await.unwrap();
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let channel =
                    BaseChannel::with_defaults(Transport::from((stream, Json::default())));
                let responses = channel.execute(shared.clone().serve());
                tokio::spawn(responses.for_each_concurrent(None, |response| response));
            }
        });

        server
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

async fn run_client(client: Client<Counter>) -> HostResult {
    let stream = TcpStream::connect("server:9000").await?;
    let transport = Transport::from((stream, Json::default()));
    let counting = CountingClient::new(tarpc::client::Config::default(), transport).spawn();

    loop {
        let operation = client.next().await;

        let began = tokio::time::Instant::now();
        let mut context = context::current();
        context.deadline = Instant::now() + DEADLINE;
        let result = counting.apply(context, *operation.request()).await;

        let has_expired = matches!(result, Err(RpcError::DeadlineExceeded));
        client.sometimes("a deadline expires", has_expired);
        assert!(!has_expired || began.elapsed() >= DEADLINE, "a deadline has expired early");

        if !has_expired {
            operation.complete(Ok(result?));
        }
    }
}

fn sim() -> Sim<harness::Roles> {
    let server = Role::<Async<Server>>::new("server", 1..=1);
    Sim::cluster()
        .hooks(hooks::install())
        .role(server)
        .own_clients(Counter::default(), run_client)
        .requests(60)
        .aimed_runs(1)
}

#[test]
fn counter_is_linearizable() {
    sim().seeds(20).check();
}

#[test]
fn logs_repeat_in_another_process() {
    crate::assert_same_logs_of_seeds(sim(), 10);
}
