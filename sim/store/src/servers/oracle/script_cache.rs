//! The audit of the script caches: a node fetches a script that it lacks, and SCRIPT FLUSH reaches every member.

use std::time::Duration;

use madsim::time::sleep;
use sim_engine::{Violation, low_level::swarm::pick};

use super::{
    Oracle,
    coverage::SessionEvent,
    session::{Levels, Session},
    step::{Expect, Step},
};
use crate::servers::client::reply_parser::Reply;

/// A script that writes its key, and its SHA-1 digest.
pub const SOURCE: &str = "GETSET KEY ARG";
pub const ID: &str = "8201e752e321e8682797231ca0fd1c00462626af";
/// A script without a key, which no request timeout can fail, and its digest.
const KEYLESS_SOURCE: &str = "ECHO cached";
const KEYLESS_ID: &str = "7169d92a2d819824e92e087495aa723034fe1808";

/// The time for which a node waits for its peers to supply a script.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);
/// The time after which all members of a healed cluster are connected.
const CONNECTED_AFTER: Duration = Duration::from_secs(60);
/// The number of rounds that must pass after that time.
const STRICT_ROUNDS: usize = 10;

fn bulk(text: &str) -> Expect {
    Expect::Reply(Reply::Bulk(text.into()))
}

/// Returns a SCRIPT EXISTS of an invalid digest and of the keyless script.
fn exists(is_cached: bool) -> Step {
    let flags = vec![Reply::Integer(0), Reply::Integer(is_cached.into())];
    Step::new(&["SCRIPT", "EXISTS", "no-digest", KEYLESS_ID], Expect::Reply(Reply::Array(flags)))
}

impl Oracle {
    /// Audits the caches. The promises cover only connected members, so a failure counts once all must be connected.
    pub(super) async fn audit_script_caches(&mut self) -> Result<(), Violation> {
        // On so slow a network, a fetch may time out without any fault.
        if self.timing.shard_round() >= FETCH_TIMEOUT {
            return Ok(());
        }

        let first_round = self.script_cache_round().await;
        if first_round.is_err() {
            self.recorder.log("oracle: waits for all members to connect");
            sleep(CONNECTED_AFTER).await;
            for _ in 0..STRICT_ROUNDS {
                self.script_cache_round().await?;
            }
        }

        self.recorder.session_event(SessionEvent::ScriptCaches);
        Ok(())
    }

    /// Loads a script on one node, calls it on a second, and flushes it on a third. They need not differ.
    async fn script_cache_round(&mut self) -> Result<(), Violation> {
        let nodes = self.cluster.nodes();
        let loader = pick(&nodes, &mut self.session_random);
        let caller = pick(&nodes, &mut self.session_random);
        let flusher = pick(&nodes, &mut self.session_random);

        // Either command caches the script.
        let loads = [
            Step::new(&["SCRIPT", "LOAD", KEYLESS_SOURCE], bulk(KEYLESS_ID)),
            Step::new(&["EVAL", KEYLESS_SOURCE, "0"], bulk("cached")),
        ];
        let load = pick(&loads, &mut self.session_random);
        // The case of a digest must not matter.
        let call = |expect| Step::new(&["EVALSHA", &KEYLESS_ID.to_uppercase(), "0"], expect);

        // The caller must fetch the script if it lacks it.
        self.exchange_with(loader, &[load.clone(), call(bulk("cached")), exists(true)]).await?;
        self.exchange_with(caller, &[call(bulk("cached")), exists(true)]).await?;

        // The flush must reach the caller within a round trip.
        self.exchange_with(flusher, &[load, Step::ok(&["SCRIPT", "FLUSH"]), exists(false)]).await?;
        sleep(self.timing.shard_round()).await;
        self.exchange_with(caller, &[call(Expect::Error("NOSCRIPT")), exists(false)]).await
    }

    /// Sends commands on a new connection to a node, and checks their replies.
    pub(super) async fn exchange_with(
        &mut self,
        node: u32,
        steps: &[Step],
    ) -> Result<(), Violation> {
        self.session = Session::new(self.session.number + 1, node, Levels::QUORUM);
        self.session.open().await;
        if self.session.stream.is_none() {
            return Err(Violation::new(
                "liveness",
                format!("n{node} does not accept connections after healing"),
            ));
        }
        self.exchange(steps).await.map(drop)
    }
}
