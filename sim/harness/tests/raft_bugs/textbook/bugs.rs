//! The planted bugs, and the flags that turn them on.

use harness::Io;

use super::Raft;

/// The flags that each plant one bug in [`Raft`].
///
/// The comment on each gives the mistake, its source, and a schedule on three nodes, A, B and C, in
/// which a client sees it. In the schedules, x and y are writes. The sources are:
///
/// - Paper: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm".
/// - Thesis: Ongaro, "Consensus: Bridging Theory and Practice".
/// - Guide: Gjengset, "Students' Guide to Raft".
/// - Fuzzing: Scott, "Fuzzing Raft for Fun and Publication".
/// - Jepsen: Kingsbury, "Jepsen: etcd and Consul".
pub const BUGS: [&str; 13] = [
    // A leader commits an entry of an earlier term by counting replicas. Paper, Figure 8.
    // Schedule: only A logs x in term 1, and only C logs y in term 2. A wins term 3, copies x to B
    // and answers. C wins term 4 and overwrites x.
    "commit-old-term",
    // The term survives a restart, but the vote does not. Thesis, section 3.8.
    // Schedule: B elects A, restarts, and elects C in the same term. It then acknowledges x from A
    // and y from C at the same index.
    "vote-not-persisted",
    // A follower acknowledges entries before they are durable. Thesis, section 3.8.
    // Schedule: A commits x with B, which loses it in a crash and then elects C.
    "ack-before-fsync",
    // A candidate counts a vote from one of its earlier elections. Fuzzing, raft-46.
    // Schedule: B's vote for A in term 1 arrives in term 2, in which B has elected C. Both lead.
    "count-stale-vote",
    // A voter compares logs by length and ignores their last terms. Guide, "Incorrect RPC handlers".
    // Schedule: an isolated leader A logs two entries while B commits y. A is elected again.
    "vote-by-log-length",
    // A candidate whose election times out does not start another. Guide, "Livelocks".
    // Schedule: all three become candidates, and their requests for votes are lost or denied.
    "no-election-retry",
    // A follower accepts a heartbeat without comparing logs. Guide, "The importance of details".
    // Schedule: only A logs x, and B commits y at that index. C is elected, and its first heartbeat
    // makes A apply x and answer.
    "heartbeat-skips-log-check",
    // A follower truncates its log even without a conflict. Guide, "The importance of details".
    // Schedule: A commits x with B. A delayed heartbeat removes x from B, which then elects C.
    "always-truncate",
    // A follower commits entries beyond those in the message. Guide, "Incorrect RPC handlers".
    // Schedule: A commits a full batch, then logs x alone. B commits y at that index. C is elected
    // and backtracks to the start of A's term. Its batch ends before x, yet A applies x and answers.
    "commit-past-batch",
    // A leader takes any acknowledgment to cover its entire log. Guide, "Term confusion".
    // Schedule: A logs x and commits it on the reply to an earlier heartbeat. B is elected without x.
    "match-entire-log",
    // A client gets the result of whichever entry commits at its index. Guide, "Re-appearing indices".
    // Schedule: only A logs x. B overwrites it with y, and A reports that x was written.
    "reply-by-index",
    // A leader answers reads from its own state. Jepsen.
    // Schedule: B commits y, and then the isolated leader A returns the previous value.
    "local-read",
    // A leader counts a reply to one of its appends of an earlier term. Guide, "Term confusion".
    // Schedule, on five nodes: B acknowledges x to A, and C's entries replace x. A is elected again, logs
    // y at that index, and commits it with the late reply and one follower. The other three elect D.
    "count-stale-append",
];

/// The flags that the test has set: one for each of [`BUGS`], and `unanimous-commit`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Flags {
    pub(super) commit_old_term: bool,
    pub(super) vote_not_persisted: bool,
    pub(super) ack_before_fsync: bool,
    pub(super) count_stale_vote: bool,
    pub(super) vote_by_log_length: bool,
    pub(super) no_election_retry: bool,
    pub(super) heartbeat_skips_log_check: bool,
    pub(super) always_truncate: bool,
    pub(super) commit_past_batch: bool,
    pub(super) match_entire_log: bool,
    pub(super) reply_by_index: bool,
    pub(super) local_read: bool,
    pub(super) count_stale_append: bool,
    pub(super) unanimous_commit: bool,
}

impl Flags {
    pub(super) fn read(io: &Io<Raft>) -> Self {
        Self {
            commit_old_term: io.has_flag("commit-old-term"),
            vote_not_persisted: io.has_flag("vote-not-persisted"),
            ack_before_fsync: io.has_flag("ack-before-fsync"),
            count_stale_vote: io.has_flag("count-stale-vote"),
            vote_by_log_length: io.has_flag("vote-by-log-length"),
            no_election_retry: io.has_flag("no-election-retry"),
            heartbeat_skips_log_check: io.has_flag("heartbeat-skips-log-check"),
            always_truncate: io.has_flag("always-truncate"),
            commit_past_batch: io.has_flag("commit-past-batch"),
            match_entire_log: io.has_flag("match-entire-log"),
            reply_by_index: io.has_flag("reply-by-index"),
            local_read: io.has_flag("local-read"),
            count_stale_append: io.has_flag("count-stale-append"),
            unanimous_commit: io.has_flag("unanimous-commit"),
        }
    }
}
