//! A counter over HTTP. Every node forwards its clients' requests to a primary with hyper's client, and retries after an error.
//! A retry is safe only because it repeats an idempotency key.

use std::{
    convert::Infallible,
    error::Error,
    sync::{Arc, Mutex},
    time::Duration,
};

use harness::{
    NodeId,
    service::{Connector, Env, Refusal, Service},
    specs::{Counter, CounterRequest},
};
use http_body_util::BodyExt as _;
use hyper::{Method, Request, Response, body::Incoming};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use tokio::time::{sleep, timeout};

/// The flag of a planted bug: each attempt gets a new idempotency key.
pub const NEW_KEY_FOR_RETRY: &str = "new key for a retry";

const PRIMARY: NodeId = 1;
const ATTEMPTS: usize = 3;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(150);
const BACKOFF: Duration = Duration::from_millis(10);

/// A node of the counter.
pub struct HttpCounter {
    env: Env<Self>,
    client: Client<Connector, String>,
}

/// The primary's state.
#[derive(Clone)]
struct Primary {
    env: Env<HttpCounter>,
    /// The idempotency keys of all increments, in order.
    increments: Arc<Mutex<Vec<String>>>,
}

impl Primary {
    /// Serves `POST /KEY`, which increments, and `GET /KEY`. The body is the count.
    async fn handle(self, request: Request<Incoming>) -> Result<Response<String>, Infallible> {
        let count = self.apply(request.uri().path(), request.method() == Method::POST);
        // A read waits too, because the count may include increments that are not yet durable.
        self.env.sync().await;
        Ok(Response::new(count.to_string()))
    }

    /// Returns the count. A retry of an increment gets the result of its first attempt.
    fn apply(&self, key: &str, is_increment: bool) -> usize {
        let mut increments = self.increments.lock().expect("lock is not poisoned");
        if let Some(index) = increments.iter().position(|earlier| earlier == key) {
            self.env.sometimes("a retry is recognized", true);
            return index + 1;
        }

        if is_increment {
            increments.push(key.to_owned());
            self.env.append(key.to_owned());
        }
        increments.len()
    }
}

impl HttpCounter {
    async fn forward(&self, method: Method, key: u64) -> Result<u64, Box<dyn Error>> {
        let uri = format!("http://n{PRIMARY}/{key:x}");
        let request = Request::builder().method(method).uri(uri).body(String::new())?;

        let response = self.client.request(request).await?;
        let body = response.collect().await?.to_bytes();
        Ok(str::from_utf8(&body)?.parse()?)
    }
}

impl Service for HttpCounter {
    type Call = ();
    type Answer = ();
    type Record = String;
    type Spec = Counter;

    async fn start(env: Env<Self>, recovered: Vec<String>) -> Self {
        if env.id() == PRIMARY {
            let primary = Primary { env: env.clone(), increments: Arc::new(Mutex::new(recovered)) };
            let listener = env.listen(80).expect("the port is free");
            let handler = tower::service_fn(move |request| primary.clone().handle(request));
            tokio::spawn(listener.serve_http(handler));
        }

        let client = Client::builder(TokioExecutor::new()).build(env.connector());
        Self { env, client }
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        let method = if request == CounterRequest::Increment { Method::POST } else { Method::GET };
        let mut key = self.env.seed();

        // An attempt that fails may still have taken effect, so the outcome is unknown if all do.
        for _ in 0..ATTEMPTS {
            let attempt = self.forward(method.clone(), key);
            if let Ok(Ok(count)) = timeout(ATTEMPT_TIMEOUT, attempt).await {
                return Ok(count);
            }

            sleep(BACKOFF).await;
            if self.env.has_flag(NEW_KEY_FOR_RETRY) {
                key = self.env.seed();
            }
        }
        Err(Refusal::Unknown)
    }
}
