//! The messages between nodes.

use super::log::{Entry, Index, Term};

/// A request or a reply. Each carries the current term of its sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Message {
    /// A candidate requests a vote.
    RequestVote { term: Term, last_index: Index, last_term: Term },
    /// The reply to `RequestVote`.
    Vote { term: Term, is_granted: bool },
    /// A leader replicates its log.
    AppendEntries(AppendEntries),
    /// The sender's log matches the leader's up to `match_index`.
    Accepted { term: Term, match_index: Index, is_heartbeat: bool },
    /// The leader's term is stale, or the logs differ and it should resume at `hint`.
    Rejected { term: Term, hint: Index },
}

/// The entries that follow `prev_index` in a leader's log. A heartbeat has none.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AppendEntries {
    pub(super) term: Term,
    pub(super) prev_index: Index,
    pub(super) prev_term: Term,
    pub(super) entries: Vec<Entry>,
    pub(super) commit_index: Index,
}

impl Message {
    pub(super) fn term(&self) -> Term {
        match self {
            Self::RequestVote { term, .. }
            | Self::Vote { term, .. }
            | Self::AppendEntries(AppendEntries { term, .. })
            | Self::Accepted { term, .. }
            | Self::Rejected { term, .. } => *term,
        }
    }

    /// Returns a line for a story, or `None` for a heartbeat or its acknowledgment.
    pub(super) fn describe(&self) -> Option<String> {
        let text = match self {
            Self::AppendEntries(append) if append.entries.is_empty() => return None,
            Self::Accepted { is_heartbeat: true, .. } => return None,
            Self::RequestVote { last_index, last_term, .. } => {
                format!("RequestVote, last entry {last_index} of term {last_term}")
            }
            Self::Vote { is_granted: true, .. } => "Vote granted".to_owned(),
            Self::Vote { is_granted: false, .. } => "Vote denied".to_owned(),
            Self::AppendEntries(AppendEntries { prev_index, entries, commit_index, .. }) => {
                let first = prev_index + 1;
                let last = prev_index + entries.len();
                format!("AppendEntries {first}..={last}, commit {commit_index}")
            }
            Self::Accepted { match_index, .. } => format!("Accepted up to {match_index}"),
            Self::Rejected { hint, .. } => format!("Rejected, resume at {hint}"),
        };
        Some(format!("term {}: {text}", self.term()))
    }
}
