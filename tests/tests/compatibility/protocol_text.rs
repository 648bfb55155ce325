//! Names and phrases in replies that released programs match.

use kv::{
    core::{
        env::Failure,
        ring::MemberState,
        time::{ClockError, Micros},
    },
    resp::error::MAX_CLIENTS_REACHED,
    server::NOT_A_MEMBER_YET,
};
use tests::cluster::Cluster;

/// The fields of `INFO branches` in the release. The server derives them from the names of enum variants.
const COUNTERS: &str = "busy clock_refused clock_jumped refused_after_pause ring_confirmed write_timed_out \
    versions_timed_out read_timed_out repair_timed_out write_hedged write_reissued versions_hedged \
    read_hedged repair_hedged read_repaired read_doubted session_behind session_stale fenced behind \
    restarted late_answer slot_differed record_synced sync_paged ring_learned not_owner proposed \
    ballot_refused proposal_taken_over ring_decided slots_pulled pull_hedged pull_paged \
    record_handed_over offer_paged slot_dropped tombstones_collected tombstone_lacked expired too_late \
    leftovers_forgotten seems_up seems_down taken_for_dead own_pause_noticed gossip_refused eviction_due \
    hint_kept hint_taken hint_rerouted hint_refused hint_expired";

#[test]
fn info_keeps_the_released_counter_names() {
    let cluster = Cluster::start(1, &[]);
    let info: String = redis::cmd("INFO").arg("branches").query(&mut cluster.connect(0)).unwrap();
    let fields: Vec<&str> = info.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let missing: Vec<&str> = COUNTERS.split(' ').filter(|name| !fields.contains(name)).collect();
    assert!(missing.is_empty(), "INFO lacks {missing:?}");
}

#[test]
fn member_states_keep_their_names_in_ring_and_info() {
    use MemberState::{Active, Evicted, Joining, Leaving};
    assert_eq!(
        format!("{:?}", [Joining, Active, Leaving, Evicted]),
        "[Joining, Active, Leaving, Evicted]"
    );
}

/// These errors have no code of their own, so the released command line recognizes them by their text.
#[test]
fn errors_without_a_code_keep_their_released_text() {
    let ahead = Failure::Clock(ClockError::RecordAhead(Micros(1))).to_string();
    assert!(ahead.starts_with("CLOCK the record is"), "{ahead}");
    assert!(MAX_CLIENTS_REACHED.contains("max number of clients"));
    assert_eq!(
        NOT_A_MEMBER_YET,
        "this process is not a member of a ring yet; ask a member, or retry"
    );
}
