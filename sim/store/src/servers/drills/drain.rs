//! A member gets SIGTERM while a request waits for its peers.
//!
//! Invariant: the request gets its reply before the connection closes.

use std::io;

use madsim::time::{sleep, timeout};
use pipes::TcpStream;
use sim_engine::{Violation, low_level::tally::Topic};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{REACTION_TIMEOUT, violated};
use crate::{
    checklist::Lifecycle,
    servers::{
        POLL_INTERVAL, Run,
        client::reply_parser::{Reply, command, take},
        cluster::client_address,
        coverage::Exemption,
        eligibility::ring_stays,
        oracle::errors::is_transient,
    },
};

/// Reads the reply to the only command in flight.
async fn read_reply(stream: &mut TcpStream) -> io::Result<Reply> {
    let mut input = Vec::new();
    loop {
        if let Some(reply) = take(&mut input).map_err(io::Error::other)? {
            return Ok(reply);
        }
        if stream.read_buf(&mut input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

impl Run<'_> {
    /// Runs the drill, if the scenario has graceful stops and no other final drill. It leaves the member stopped.
    pub(in crate::servers) async fn check_drain(&self) -> Result<(), Violation> {
        let cluster = &self.scenario.cluster;
        let Some(stop) = cluster.tuning.graceful_stops.first() else { return Ok(()) };
        let has_other_ending = cluster.drill.is_some()
            || cluster.tuning.full_memory.is_some()
            || cluster.tuning.capacity.is_some();
        if has_other_ending || cluster.replication < 2 || !ring_stays(self.scenario) {
            return Ok(());
        }

        self.phase("drain");
        let node = stop.node;
        let begun = self.begin_isolated_read(node).await;
        let begun =
            begun.map_err(|error| violated(format!("n{node} does not take commands: {error}")))?;
        let Some(mut stream) = begun else {
            self.recorder.exempt(Exemption::ReadDidNotWait);
            return Ok(());
        };
        self.recorder.count(Topic::Event, <&str>::from(Lifecycle::DrainedRequest));

        self.cluster.terminate(node);
        sleep(POLL_INTERVAL).await;
        self.faults.reconnect(&[node]);

        // The key is absent, and its replicas may not have answered in time.
        match timeout(self.timeout, read_reply(&mut stream)).await {
            Ok(Ok(Reply::Null(_))) => Ok(()),
            Ok(Ok(reply)) if is_transient(&reply) => Ok(()),
            Ok(Ok(reply)) => Err(violated(format!(
                "unexpected reply: n{node} sent {reply:?} for GET after SIGTERM"
            ))),
            _ => Err(violated(format!("n{node} dropped a request in flight after SIGTERM"))),
        }
    }

    /// Isolates a node, and sends it a read at ALL. Returns the connection if the read has arrived and has no reply yet.
    async fn begin_isolated_read(&self, node: u32) -> io::Result<Option<TcpStream>> {
        let mut stream = TcpStream::connect(client_address(node)).await?;
        let send = async |stream: &mut TcpStream, words: &[&str]| {
            let mut bytes = Vec::new();
            command(&mut bytes, words);
            stream.write_all(&bytes).await
        };

        send(&mut stream, &["CONSISTENCY", "READ", "ALL"]).await?;
        let Ok(reply) = timeout(REACTION_TIMEOUT, read_reply(&mut stream)).await else {
            return Err(io::ErrorKind::TimedOut.into());
        };
        let reply = reply?;
        if !matches!(reply, Reply::Simple(_)) {
            return Err(io::Error::other(format!("it sent {reply:?} for CONSISTENCY")));
        }

        self.faults.isolate(&[node]);
        send(&mut stream, &["GET", "drained read"]).await?;

        let is_waiting = timeout(self.delivery_time(), stream.read_u8()).await.is_err();
        Ok(is_waiting.then_some(stream))
    }
}
