//! The migration of a ring that release 0.1.0 has formed, which lacks conditional writes. They are part of the ring, so
//! enabling them takes a decision of the members, and cannot happen as the journal is read.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::server::state::Server;

/// A proposal is dropped if another ring is decided first, so it is repeated this often.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Proposes conditional writes until the ring has them.
pub async fn enable_conditional_writes(server: Arc<Server>) {
    while !server.node.has_conditional_writes() {
        server.node.enable_conditional_writes();
        sleep(PROPOSAL_INTERVAL).await;
    }
}
