//! The names of a compose file's services that are missing from DNS, as those of stopped containers are under Docker.
//!
//! A stack that works under `docker compose up` must not fail for that, so what is missing depends on the service that looks:
//!
//! | It has | It misses the name of another service |
//! | --- | --- |
//! | A restart policy | While that is down. In its first start, also while that still waits for its dependencies |
//! | None | While that is down, if this start has found the name before |
//!
//! Docker never restarts a service of the second kind. An operator does, with `docker compose up`, which starts the others too.

use std::{collections::BTreeSet, rc::Rc};

use harness::NodeId;

use crate::supervision::names::{Presence, Presences};

/// One start's part in the names of a run. Its own are missing once it is dropped.
pub(super) struct Discovery {
    own: NodeId,
    presences: Rc<Presences>,
    is_first_start: bool,
    /// Whether its first step is over. Nodes that start at the same instant do so one after the other, each with a step.
    has_stepped: bool,
    has_exited: bool,
    /// The nodes whose names it has found while they were up.
    found: BTreeSet<NodeId>,
}

impl Discovery {
    /// Registers a node's names.
    pub(super) fn new(own: NodeId, presences: Rc<Presences>) -> Self {
        let is_first_start = presences.of(own) == Presence::NotStarted;
        presences.set(own, Presence::Up);

        Self {
            own,
            presences,
            is_first_start,
            has_stepped: false,
            has_exited: false,
            found: BTreeSet::new(),
        }
    }

    pub(super) fn end_step(&mut self, has_exited: bool) {
        self.has_stepped = true;
        self.has_exited |= has_exited;
    }

    /// Returns whether the names of a service are missing for this one, which may have a restart policy.
    pub(super) fn misses(&self, node: NodeId, is_restarted: bool) -> bool {
        match self.presences.of(node) {
            Presence::Up => false,
            Presence::Down => is_restarted || self.found.contains(&node),
            // One retry shows that it copes. More would look like a program that can never start.
            Presence::NotStarted => is_restarted && self.is_first_start && self.has_stepped,
        }
    }

    pub(super) fn note_found(&mut self, node: NodeId) {
        if self.presences.of(node) == Presence::Up {
            self.found.insert(node);
        }
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        // A program that exits at once lives far shorter here than its container would. If its names went with it, two that need
        // each other's could miss them forever.
        if !self.has_exited {
            self.presences.set(self.own, Presence::Down);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: NodeId = 1;
    const SERVER: NodeId = 2;

    fn start(node: NodeId, presences: &Rc<Presences>) -> Discovery {
        let mut discovery = Discovery::new(node, presences.clone());
        discovery.end_step(false);
        discovery
    }

    #[test]
    fn service_without_a_policy_misses_only_what_it_has_found_up() {
        let presences = Rc::default();
        let mut client = start(CLIENT, &presences);
        assert!(!client.misses(SERVER, false));

        drop(start(SERVER, &presences));
        client.note_found(SERVER);
        assert!(!client.misses(SERVER, false));
        assert!(client.misses(SERVER, true));

        let server = start(SERVER, &presences);
        client.note_found(SERVER);
        drop(server);
        assert!(client.misses(SERVER, false));
    }

    #[test]
    fn second_start_finds_a_service_that_still_waits() {
        let presences = Rc::default();
        assert!(start(CLIENT, &presences).misses(SERVER, true));
        assert!(!start(CLIENT, &presences).misses(SERVER, true));
    }

    #[test]
    fn names_outlive_a_program_that_exits_by_itself() {
        let presences = Rc::default();
        start(SERVER, &presences).end_step(true);
        assert!(!start(CLIENT, &presences).misses(SERVER, true));
    }
}
