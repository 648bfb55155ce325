use std::cell::Cell;

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service},
    specs::{Counter, CounterRequest},
};

/// A counter on one server, which logs each increment.
struct Server {
    env: Env<Self>,
    count: Cell<u64>,
}

impl Service for Server {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = Counter;

    async fn start(env: Env<Self>, recovered: Vec<()>) -> Self {
        Self { env, count: Cell::new(recovered.len() as u64) }
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        if request == CounterRequest::Increment {
            self.count.set(self.count.get() + 1);
            self.env.append(());
        }

        // Other requests run during the fsync, so the count must be read before it.
        let count = self.count.get();
        self.env.sync().await;
        Ok(count)
    }
}

#[test]
fn counter_survives_crashes() {
    Sim::<Async<Server>>::new().nodes(1..=1).seeds(20).check();
}
