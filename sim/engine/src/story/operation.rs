//! The wording of a client operation, which stories and reports share.

use std::ops::Range;

use super::narrator::{HasNarrator, Narrator as _};
use crate::{
    interface::system::RecordedOperationOf, record::history::Outcome, run::clients::AUDITOR,
};

/// The origin of an operation.
pub(super) enum Caller {
    /// A client outside the cluster, which sends its request to a node.
    Remote { client: u32, node: u32 },
    /// A node that is itself a client.
    Host { node: u32, is_audit: bool },
}

impl Caller {
    pub(super) fn of<S: HasNarrator>(
        op: &RecordedOperationOf<S>,
        client_hosts: &Range<u32>,
    ) -> Self {
        if client_hosts.contains(&op.node) {
            Self::Host { node: op.node, is_audit: op.client == AUDITOR }
        } else {
            Self::Remote { client: op.client, node: op.node }
        }
    }

    /// Returns the words before the request, such as `c0 -> n2`.
    pub(super) fn describe(&self, arrow: &str) -> String {
        match self {
            Self::Remote { .. } => self.lanes().join(&format!(" {arrow} ")),
            Self::Host { node, is_audit: true } => format!("n{node}, for the audit"),
            Self::Host { node, is_audit: false } => format!("n{node}"),
        }
    }

    /// Returns the operation's lanes in a report. The first has its bar.
    pub(super) fn lanes(&self) -> Vec<String> {
        match self {
            Self::Remote { client: AUDITOR, node } => vec!["auditor".into(), format!("n{node}")],
            Self::Remote { client, node } => vec![format!("c{client}"), format!("n{node}")],
            Self::Host { node, .. } => vec![format!("n{node}")],
        }
    }
}

/// Describes the outcome of an operation.
pub(super) fn response<S: HasNarrator>(
    op: &RecordedOperationOf<S>,
    narrator: &S::Narrator,
) -> String {
    match &op.outcome {
        Outcome::Ok(answer) => narrator.answer(op, answer),
        Outcome::Failed(reason) => format!("failed: {}", narrator.error_of(op).unwrap_or(reason)),
        Outcome::Unknown(reason) => format!("unknown: {}", narrator.error_of(op).unwrap_or(reason)),
    }
}
