//! Clients abandon requests that wait at an isolated member.
//!
//! Invariant: no request outlives its client's connection or deadline. One that did could still be reissued above the
//! client's later writes.

use madsim::time::sleep;
use pipes::{OUTSIDE, TcpStream};
use sim_engine::Violation;
use tokio::io::AsyncWriteExt as _;

use super::{MARGIN, violated};
use crate::servers::{
    Run,
    client::reply_parser::command,
    cluster::{client_address, machine},
};

impl Run<'_> {
    pub(super) async fn abandon_requests(&self, node: u32) -> Result<(), Violation> {
        for is_reset in [true, false] {
            self.faults.isolate(&[node]);
            let result = self.abandon(node, is_reset).await;
            self.faults.reconnect(&[node]);
            result?;
            self.await_full_mesh().await?;
        }
        Ok(())
    }

    /// Sends commands that cannot complete, and either resets the connection or lets their deadline pass.
    async fn abandon(&self, node: u32, is_reset: bool) -> Result<(), Violation> {
        let mut commands = Vec::new();
        if !is_reset {
            command(&mut commands, &["CLIENT", "DEADLINE", "1"]);
        }
        command(&mut commands, &["CONSISTENCY", "READ", "ALL"]);
        command(&mut commands, &["CONSISTENCY", "WRITE", "ALL"]);
        command(&mut commands, &["GET", "abandoned read"]);
        command(&mut commands, &["SET", "abandoned write", "value"]);
        if is_reset {
            // This one waits for the write, so the session needs no more input.
            command(&mut commands, &["GET", "abandoned write"]);
        }

        let refused = |error| violated(format!("n{node} does not take commands: {error}"));
        let mut stream = TcpStream::connect(client_address(node)).await.map_err(refused)?;
        stream.write_all(&commands).await.map_err(refused)?;
        sleep(self.delivery_time()).await;

        if is_reset {
            self.network.break_streams(OUTSIDE, machine(node));
        }
        sleep(MARGIN).await;

        let info = self.text(node, &["INFO", "node"]).await;
        let in_flight = info.lines().find_map(|line| line.strip_prefix("requests_in_flight:"));
        let cause = if is_reset { "a connection reset" } else { "their deadline" };
        match in_flight {
            Some("0") => Ok(()),
            other => Err(violated(format!("n{node} keeps {other:?} requests after {cause}"))),
        }
    }
}
