//! A node's uses of the real machine: the failure of a run with hooks, and the lines under `not checked`.

use std::collections::BTreeSet;

use sim_engine::{
    check::violation::Violation,
    record::tally::Tally,
    util::{ambient::Escape, sort, thread_io::ThreadIo},
};

use crate::node::link::FinalGap;

/// The property that a node violates if it changes a real file, opens a real socket or starts a thread.
pub(crate) const ESCAPE: &str = "escape";
/// The prefix under which a tally counts the runs with something that they could not check.
pub const NOT_CHECKED: &str = "not checked: ";
/// The prefix under which it also counts those that a node had when its run ended.
const FINAL_GAP: &str = "left at the end of a run: ";
/// The prefix under which it also counts those that may hide a failure.
const FINAL_DOUBT: &str = "in doubt at the end of a run: ";
/// The names under which a tally counts the threads whose calls were counted, and those that have read and written.
const MEASURED: &str = "real I/O: measured";
const READS: &str = "real I/O: read";
const WRITES: &str = "real I/O: wrote";

const REMEDY: &str =
    "use `harness::fs` and `harness::net`, or run it as a program (docs/orrery-sim/servers.md)";

fn describe(escape: &Escape) -> String {
    match escape {
        Escape::FileChange(path) => format!("changes the real file {path:?}"),
        Escape::FileRead(path) => format!("reads the real file {path:?}"),
        Escape::Socket => "opens a real socket".into(),
        Escape::Thread => "starts a real thread".into(),
        Escape::Process => "starts a real process".into(),
    }
}

/// Fails for the first escape of a step that the test does not allow, and counts the others.
pub(super) fn check(
    node: u32,
    escapes: &[Escape],
    is_allowed: bool,
    tally: &mut Tally,
) -> Result<(), Violation> {
    for escape in escapes {
        let action = describe(escape);
        if !is_allowed && !matches!(escape, Escape::FileRead(_)) {
            let message = format!(
                "n{node} {action}, which no fault reaches and no seed controls; {REMEDY}. If it is harmless, see `allows_real_io`"
            );
            return Err(Violation::new(ESCAPE, message));
        }
        tally.add_checks(format!("{NOT_CHECKED}a node {action}"), 1);
    }
    Ok(())
}

/// Counts the real reads and writes of this thread, which has run the nodes.
pub(crate) fn count_thread_io(tally: &mut Tally) {
    let ThreadIo { reads, writes } = ThreadIo::take();
    tally.add_checks(MEASURED, 1);
    tally.add_checks(READS, u64::from(reads > 0));
    tally.add_checks(WRITES, u64::from(writes > 0));
}

/// Returns whether a tally's check is one of these counters.
pub(crate) fn is_counter(name: &str) -> bool {
    [MEASURED, READS, WRITES].contains(&name)
        || [NOT_CHECKED, FINAL_GAP, FINAL_DOUBT].iter().any(|prefix| name.starts_with(prefix))
}

/// Counts what a node has left unchecked at the end of a run.
pub(crate) fn count_final_gap(gap: &FinalGap, tally: &mut Tally) {
    let doubt = gap.may_hide_failure.then_some(FINAL_DOUBT);
    for prefix in [NOT_CHECKED, FINAL_GAP].into_iter().chain(doubt) {
        tally.add_checks(format!("{prefix}{}", gap.text), 1);
    }
}

/// Returns a gap that may have hidden a failure in some run.
pub(crate) fn final_doubt(tally: &Tally) -> Option<&str> {
    tally.checks().find_map(|(name, _)| name.strip_prefix(FINAL_DOUBT))
}

pub(crate) fn final_gaps(tally: &Tally) -> BTreeSet<&str> {
    sort::set(tally.checks().filter_map(|(name, _)| name.strip_prefix(FINAL_GAP)))
}

/// Describes what the nodes of a sweep without hooks have done, or may have done, outside the simulation.
pub(crate) fn gaps_without_hooks(tally: &Tally) -> Vec<String> {
    let count =
        |wanted| tally.checks().find(|(name, _)| *name == wanted).map_or(0, |(_, count)| count);
    let mut gaps = Vec::new();

    if count(WRITES) > 0 {
        gaps.push(format!(
            "THE NODES WRITE to real files or the terminal, where no crash loses anything; {REMEDY}"
        ));
    } else if count(READS) > 1 && 2 * count(READS) >= count(MEASURED) {
        // A library that reads its configuration does so in one run.
        gaps.push(format!("THE NODES READ real files, which no crash reaches; {REMEDY}"));
    }

    gaps.push("whether the nodes use real sockets or threads (`hooks`)".into());
    gaps
}
