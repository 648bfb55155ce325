//! The register on `Async` and `Replayed`.

use std::{rc::Rc, time::Duration};

use harness::{
    NodeId,
    service::{Env, Refusal, Service},
    specs::{Register, RegisterRequest},
};

use crate::register::{Call, Platform, Replica, Versioned};

/// The flag that turns heartbeats on.
pub const HEARTBEATS: &str = "heartbeats";

pub struct Server {
    env: Env<Self>,
    replica: Rc<Replica>,
}

impl Platform for Env<Server> {
    async fn call(&self, to: NodeId, call: Call) -> Versioned {
        Env::call(self, to, call).await
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

impl Service for Server {
    type Call = Call;
    type Answer = Versioned;
    type Record = ();
    type Spec = Register;

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let replica = Rc::<Replica>::default();
        if env.has_flag(HEARTBEATS) {
            let env = env.clone();
            let replica = replica.clone();
            tokio::task::spawn_local(async move { replica.heartbeat(&env, env.id()).await });
        }
        Self { env, replica }
    }

    async fn request(&self, request: RegisterRequest) -> Result<u64, Refusal> {
        Ok(self.replica.request(&self.env, self.env.id(), request).await)
    }

    async fn serve(&self, _: NodeId, call: Call) -> Option<Versioned> {
        Some(self.replica.serve(call))
    }
}
