//! Reloads of the users and certificates, and the warning about a node without protection.

use std::sync::Arc;

use tokio::sync::Notify;
use tracing::warn;

use crate::server::{platform::blocking, state::ProcessState};

/// Reloads the files at each request, until the process shuts down.
pub async fn run(process: Arc<ProcessState>, requests: Arc<Notify>) {
    let mut is_closed = process.is_closed.subscribe();
    loop {
        if let Some(gaps) = process.exposure() {
            warn!(gaps, "this node listens beyond loopback without protection");
        }
        tokio::select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => return,
            () = requests.notified() => {}
        }
        let process = process.clone();
        blocking(move || process.security.reload(&process.settings)).await;
    }
}
