//! The state machine: a map, and the client sessions of section 6.3 of Ongaro's dissertation on Raft.

use std::collections::BTreeMap;

use harness::{
    Spec as _,
    specs::{Kv, KvResponse},
};

use super::types::{Command, CommandId};

/// The replicated state. Snapshots include the sessions, because a retry may reach a node that has only a snapshot of the first
/// attempt. Sessions never expire.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    contents: Kv,
    sessions: BTreeMap<u64, Session>,
}

/// A client's latest command. One is enough, because a client has only one in flight.
#[derive(Clone, Debug)]
struct Session {
    sequence: u64,
    response: KvResponse,
}

impl Machine {
    pub(super) fn contents(&self) -> &Kv {
        &self.contents
    }

    /// Applies a command, at most once for each id.
    pub(super) fn apply(&mut self, command: &Command) -> KvResponse {
        let Some(CommandId { client, sequence }) = command.id else {
            return self.contents.apply(&command.request);
        };

        // Nobody waits for the response to a command that is older than the latest, so any will do.
        if let Some(session) = self.sessions.get(&client)
            && sequence <= session.sequence
        {
            return session.response;
        }

        let response = self.contents.apply(&command.request);
        self.sessions.insert(client, Session { sequence, response });
        response
    }
}
