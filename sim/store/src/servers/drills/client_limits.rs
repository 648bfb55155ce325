//! A member restarts with a limit of only a few clients, and little memory for them.
//!
//! Invariant: it admits exactly that many, an operator can still diagnose it, an oversized command is rejected, and a
//! client that never reads is disconnected. Each closed connection makes room for another.

use std::time::Duration;

use kv::{resp::error::MAX_CLIENTS_REACHED, server::Options};
use madsim::time::timeout;
use pipes::TcpStream;
use sim_engine::Violation;
use tokio::io::AsyncWriteExt as _;

use super::{REACTION_TIMEOUT, expect, process::DrillProcess};
use crate::servers::{
    Run,
    checks::{Complaint, require},
    client::{
        Connection,
        reply_parser::{Reply, command},
    },
    cluster::{Server, client_address},
};

const MAX_CLIENTS: usize = 3;
/// The bytes for all clients. One command may take an eighth.
const CLIENT_MEMORY: usize = 512 * 1024;
/// The start of the error for a command that is larger than that.
const OVERSIZED_ERROR: &str = "ERR command exceeds the limit";
/// The timeout of a command that takes several round trips to send.
const LARGE_COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

impl Run<'_> {
    pub(super) async fn limit_clients(&self, node: u32) -> Result<(), Violation> {
        let mut settings = self.cluster.take(node);
        let mut options = Options::default();
        settings.places.clients = MAX_CLIENTS;
        settings.most_client_memory = CLIENT_MEMORY;
        options.require_data = true;

        let _process = DrillProcess::start(&self.network, node, settings, options);
        self.recorder
            .narrate("fault", format!("n{node} restarts with --max-clients {MAX_CLIENTS}"));
        self.await_full_mesh().await?;

        expect(async || self.check_limits(node).await).await?;
        Self::expect_flood_disconnected(node).await?;
        // The closed connections must have released their capacity.
        expect(async || self.check_limits(node).await).await
    }

    /// Checks that a node disconnects a client whose unread replies exceed the memory limit.
    async fn expect_flood_disconnected(node: u32) -> Result<(), Violation> {
        let mut flood = Vec::new();
        let payload = ".".repeat(1_000);
        for _ in 0..4 * CLIENT_MEMORY / payload.len() {
            command(&mut flood, &["ECHO", &payload]);
        }

        // The flood may need several attempts. Until the node notices that the other clients have left, it replies to
        // this one with short errors, which take little memory.
        let check_closed = async || {
            let connected = TcpStream::connect(client_address(node)).await;
            let mut stream = connected.map_err(|error| format!("n{node}: {error}"))?;
            let sent = timeout(REACTION_TIMEOUT, stream.write_all(&flood)).await;
            let is_closed = sent.is_ok_and(|written| written.is_err());
            require(is_closed, || format!("n{node} keeps a client that exceeds the memory limit"))
        };
        expect(check_closed).await
    }

    /// Fills the node's connections, and checks the reply on each.
    async fn check_limits(&self, node: u32) -> Result<(), Complaint> {
        let scratch = self.recorder.scratch();
        let mut open = Vec::new();
        let oversized = ".".repeat(CLIENT_MEMORY / 4);

        // These are commands with their expected replies. Each gets its own connection, which stays open. Beyond the
        // limit, the node still answers an operator's PING, but refuses an ECHO.
        let echo = (["ECHO", "admitted"], Reply::Bulk("admitted".into()));
        let beyond_limit = [
            (["PING", "operator"], Reply::Bulk("operator".into())),
            (["ECHO", "refused"], Reply::Error(MAX_CLIENTS_REACHED.into())),
        ];

        for (words, expected) in std::iter::repeat_n(echo, MAX_CLIENTS).chain(beyond_limit) {
            let server = Server::on(node);
            let Some(mut connection) =
                Connection::open(server, &scratch, LARGE_COMMAND_TIMEOUT).await
            else {
                return Err(format!("n{node} does not accept connections"));
            };

            // The first connection also tries the oversized command, and must remain usable.
            if open.is_empty() {
                let reply = connection.request(&["ECHO", &oversized]).await;
                let is_rejected = match &reply {
                    Some(Reply::Error(error)) => error.starts_with(OVERSIZED_ERROR),
                    _ => false,
                };
                if !is_rejected {
                    return Err(format!(
                        "n{node} does not reject an oversized command for its size"
                    ));
                }
            }

            let reply = connection.request(&words).await;
            if reply.as_ref() != Some(&expected) {
                return Err(format!(
                    "n{node} sent {reply:?} for {words:?} on connection {}",
                    open.len() + 1
                ));
            }
            open.push(connection);
        }
        Ok(())
    }
}
