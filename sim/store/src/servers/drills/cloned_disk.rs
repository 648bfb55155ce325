//! A copy of a member's data directory runs on a second machine.
//!
//! Invariant: exactly one of the two processes is fenced, and no read returns the value of another key.
//!
//! A process is *fenced* when it exits because another one runs as the same member.

use std::{cell::RefCell, fs, io, path::Path};

use kv::server::{Options, Settings};
use sim_engine::Violation;

use super::{expect, process::DrillProcess, violated};
use crate::servers::{
    Run,
    checks::require,
    client::reply_parser::Reply,
    cluster::{client_address, machine, peer_address},
    coverage::Exemption,
    oracle::errors::is_transient,
};

/// The machine of the copy. No scenario has this many nodes.
const SPARE: u32 = 1_000;
/// One key for the clients of each copy. Each key is its own value.
const KEYS: [&str; 2] = ["read at the original", "read at the copy"];

pub(super) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

impl Run<'_> {
    /// Runs the drill. The directory is copied before the original restarts or, with `while_running`, after that.
    /// With `takes_address`, the peers' connections to the member are redirected to the copy.
    pub(super) async fn clone_disk(
        &self,
        node: u32,
        while_running: bool,
        takes_address: bool,
    ) -> Result<(), Violation> {
        for key in KEYS {
            self.write(node, &["SET", key, key]).await?;
        }

        let settings = self.cluster.take(node);
        let data = settings.data.clone().expect("simulated servers have data directories");
        let copied = data.with_extension("copy");
        let take_copy = || {
            self.recorder.narrate("fault", format!("the data directory of n{node} is copied"));
            copy_directory(&data, &copied).expect("the files of a node can be copied");
        };

        if !while_running {
            take_copy();
        }
        let original =
            DrillProcess::start(&self.network, node, settings.clone(), Options::default());
        self.recorder.narrate("node", format!("n{node} starts from the original directory"));
        self.await_full_mesh().await?;
        if while_running {
            take_copy();
        }

        // The copy listens on its own machine, but still advertises the member's addresses.
        let client = client_address(SPARE);
        let peer = peer_address(SPARE);
        let settings = Settings { client, peer, data: Some(copied), ..settings };
        let copy = DrillProcess::start(&self.network, SPARE, settings, Options::default());
        self.recorder
            .narrate("fault", format!("the copy of n{node} starts on the machine of n{SPARE}"));

        if takes_address {
            self.recorder.narrate("fault", format!("the copy takes over the address of n{node}"));
            self.network.redirect(peer_address(node).parse().expect("an address"), machine(SPARE));
            for peer in self.cluster.nodes() {
                self.network.break_streams(machine(peer), machine(node));
            }
        }

        // The copy wins only if it is as recent as the original, which needs a snapshot of the latest run, and if the
        // peers reach it at the member's address.
        let copy_wins = while_running && takes_address;
        let (winner, winner_host, key) =
            if copy_wins { (&copy, SPARE, KEYS[1]) } else { (&original, node, KEYS[0]) };
        if copy_wins {
            self.await_fence(node, &original, "original").await?;
        } else {
            self.await_fence(node, &copy, "copy").await?;
        }

        if !winner.is_running() {
            return Err(violated(format!("both processes that ran as n{node} exited")));
        }

        // Its peers may be unable to reach the winner, but it must reply.
        let replies = self.await_replies(winner_host, &[vec!["GET", key]]).await?;
        check_read(winner_host, key, &replies[0])
    }

    /// Reads through both processes until `loser` is fenced. A violation calls it by `name`.
    async fn await_fence(
        &self,
        node: u32,
        loser: &DrillProcess,
        name: &str,
    ) -> Result<(), Violation> {
        let wrong_value = RefCell::new(None);
        let fenced = expect(async || {
            let (at_original, at_copy) =
                tokio::join!(biased; self.try_read(node, KEYS[0]), self.try_read(SPARE, KEYS[1]));
            if let Err(violation) = at_original.and(at_copy) {
                wrong_value.borrow_mut().get_or_insert(violation);
            }

            require(loser.is_fenced(), || {
                format!("two processes run as n{node}, and the {name} is not fenced")
            })
        })
        .await;

        // A wrong value takes precedence over a missing fence.
        match wrong_value.into_inner() {
            Some(violation) => Err(violation),
            None => fenced,
        }
    }

    /// Reads a key through a process that may not have started yet, or may have been fenced. Checks the reply, if any.
    async fn try_read(&self, node: u32, key: &str) -> Result<(), Violation> {
        let Some(reply) = self.command(node, &["GET", key]).await else {
            self.recorder.exempt(Exemption::SilentCopy);
            return Ok(());
        };
        check_read(node, key, &reply)
    }
}

/// Checks the reply to a read of a key that is its own value. The restart may have lost the key, and the process may lack
/// its peers.
fn check_read(node: u32, key: &str, reply: &Reply) -> Result<(), Violation> {
    match reply {
        Reply::Bulk(found) if found == key => Ok(()),
        Reply::Bulk(found) => {
            let message =
                format!("wrong value: n{node} returned {found:?}, which belongs to another key");
            Err(Violation::new("P0", message).about(key))
        }
        Reply::Null(_) => Ok(()),
        _ if is_transient(reply) => Ok(()),
        _ => Err(violated(format!("unexpected reply: n{node} sent {reply:?} for GET"))),
    }
}
