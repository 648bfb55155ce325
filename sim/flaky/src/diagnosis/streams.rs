//! The experiments on a failure that needs neither a stall nor another test.

use super::{
    clock,
    lab::{Condition, Lab},
};
use crate::{
    plan::{RandomStream, STREAMS},
    report::Cause,
};

/// The further draws of a stream whose return to the passing run has kept the failure. That run's value may fail too, in this plan.
const CONFIRMING_DRAWS: usize = 3;
/// The draws of each stream, if the failure needs both the random numbers and the order of threads.
const COMPARING_DRAWS: usize = 8;

/// Returns the number of draws of one stream that lose the failure. It stops after `enough`.
fn losses(lab: &mut Lab<'_>, stream: RandomStream, draws: usize, enough: usize) -> usize {
    let plan = lab.plan.clone();
    let is_lost = |_: &usize| {
        let redrawn = plan.redrawn(stream, lab.draw_seed(), lab.case.date);
        !lab.fails(&redrawn)
    };
    (0..draws).filter(is_lost).take(enough).count()
}

pub(super) fn find_condition(lab: &mut Lab<'_>) -> Condition {
    let mut needed = Vec::new();
    for stream in STREAMS {
        let returned = lab.plan.with_stream_of(stream, lab.case.passing);
        if !lab.fails(&returned) || losses(lab, stream, CONFIRMING_DRAWS, 1) > 0 {
            needed.push(stream);
        } else {
            lab.adopt(returned);
        }

        // Both other streams move the clock, so they would seem needed too.
        if needed == [RandomStream::Clock] {
            return clock::find_condition(lab);
        }
    }

    // Threads draw random numbers in their order, and in Go each has a generator of its own. A race seldom depends on them, through
    // a runtime's scheduler. So the order of threads is the cause only if its influence is much the stronger.
    let is_random = match needed[..] {
        [] => {
            return Condition::new(
                Cause::Unknown,
                "fails in most runs, and no experiment has shown why",
            );
        }
        [stream] => stream == RandomStream::Entropy,
        _ => {
            losses(lab, RandomStream::Entropy, COMPARING_DRAWS, COMPARING_DRAWS) * 2
                > losses(lab, RandomStream::Threads, COMPARING_DRAWS, COMPARING_DRAWS)
        }
    };
    if is_random {
        Condition::new(Cause::Random, "fails with some random numbers or hash seeds")
    } else {
        Condition::new(Cause::Race, "needs no stall, only some order of threads")
    }
}
