//! Runs a runbook: an operator's commands, which overlap with each other and with failures.
//!
//! The checks compare the cluster with what the simulation has done to it. They read its rings from the journals.
//!
//! | Module | Checks |
//! | --- | --- |
//! | `service` | P25 availability: every kind of command is served |
//! | `transitions` | P26 justified-changes: a command or a failure explains each ring. Also P24 |
//! | `commands`, `reports` | P27 truthful-reports: refusals, `RING`, INFO and CLUSTER |
//! | `catch_up` | P27 for the claims that a node is ready, or has compared its records with its peers |
//! | `inspection` | Liveness: a change completes, unless a failure blocks it |

mod balance;
mod catch_up;
mod commands;
mod inspection;
mod layout;
mod load;
mod reports;
mod service;
mod session;
mod steps;
mod transitions;

use std::{collections::BTreeMap, sync::Arc};

use kv::core::types::Epoch;
use madsim::task::spawn;
use sim_engine::Violation;

use self::{
    layout::{Layout, Members},
    load::Load,
    session::{Host, Session},
};
use super::Run;
use crate::scenario::runbook::{Runbook, Step};

impl Run<'_> {
    /// Starts the cluster, applies each step of a runbook, heals all failures, and checks the data.
    pub(super) async fn follow(&self, runbook: &Runbook) -> Result<(), Violation> {
        self.phase("start");
        let founders = 1..=self.scenario.cluster.nodes;
        let founder = Host { is_starting: true, ..Host::default() };
        let mut session = Session {
            run: self,
            runbook,
            layouts: BTreeMap::new(),
            layout_hashes: BTreeMap::new(),
            hosts: founders.clone().map(|node| (node, founder.clone())).collect(),
            lost: Members::new(),
            stalled: Members::new(),
            orders: Vec::new(),
            ballast: None,
            load: Arc::new(Load::new(&self.scenario.cluster.config)),
            is_quiet: false,
            rounds: 0,
        };

        session.update_links();
        for node in founders {
            self.cluster.add_founder(node);
        }

        // The first ring is the baseline against which the next one is checked.
        self.until("serve after startup", || self.check_reads()).await?;
        let first = self.cluster.ledger().rings_after(Epoch(0)).pop_first();
        let (epoch, ring) = first.expect("a member journals its first ring");
        session.layouts.insert(epoch.0, Arc::new(Layout::new(ring)));
        session.inspect().await?;
        session.check_nearest_quorum().await?;

        self.phase("runbook");
        let load = spawn(session.load.clone().run(self.cluster.clone(), self.recorder.clone()));
        for step in runbook.steps.iter().chain([&Step::Heal]) {
            session.apply(step).await?;
        }
        load.abort();
        session.check_data().await
    }
}
