//! The search for a linearization of each key, within the limits of the command.

use harness::{
    Outcome, Spec,
    linearizability::{Entry, Limits, Verdict, Words, check_within},
    workload::Anomaly,
};

use super::interface::{LINEARIZABILITY, Model, Recorded, UNDECIDED};
use crate::options::Options;

const DEFAULT_MILLIONS: u32 = 20;
const BYTES_PER_STEP: usize = 20;
/// The steps that each operation adds to the budget, so that a long history does not exhaust it by its length alone.
const STEPS_PER_OPERATION: u64 = 200;
/// The number of keys that may exhaust the budget. After the first, the search goes on only to find a violation.
const MAX_UNDECIDED_KEYS: usize = 3;

/// An operation for the search, with its index in the history.
pub(super) struct Indexed<'a, S: Spec> {
    pub(super) index: usize,
    pub(super) entry: Entry<'a, S>,
}

/// A model that is its own specification, and whose value is the initial state.
pub(super) trait Sequential:
    Spec + Model<Request = <Self as Spec>::Request, Response = <Self as Spec>::Response>
{
}

impl<S: Spec + Model<Request = <S as Spec>::Request, Response = <S as Spec>::Response>> Sequential
    for S
{
}

/// Returns the operations that may have had an effect, sorted by their keys, and then by their invocations.
pub(super) fn entries<S: Sequential>(history: &[Recorded<S>]) -> Vec<Indexed<'_, S>> {
    let possible =
        history.iter().enumerate().filter(|(_, op)| !matches!(op.outcome, Outcome::Failed(_)));
    let mut entries = Vec::from_iter(possible.map(|(index, op)| Indexed {
        index,
        entry: Entry {
            request: &op.action,
            invoked: op.invoked,
            completion: op.returned.zip(op.outcome.answer()),
        },
    }));
    entries
        .sort_by_key(|it: &Indexed<'_, S>| (<S as Model>::key(it.entry.request), it.entry.invoked));
    entries
}

pub(super) fn by_key<'a, 'b, S: Sequential>(
    entries: &'b [Indexed<'a, S>],
) -> impl Iterator<Item = &'b [Indexed<'a, S>]> {
    entries.chunk_by(|one, next| {
        <S as Model>::key(one.entry.request) == <S as Model>::key(next.entry.request)
    })
}

pub(super) fn search<S: Sequential>(
    initial: &S,
    entries: &[Indexed<'_, S>],
    options: &Options,
) -> Result<(), Anomaly> {
    let millions = options.budget.unwrap_or(DEFAULT_MILLIONS);
    let budget = u64::from(millions) * 1_000_000;
    let decide = |key: &[Indexed<'_, S>], steps: u64| {
        let limits = Limits::new(
            steps + STEPS_PER_OPERATION * key.len() as u64,
            (budget as usize).saturating_mul(BYTES_PER_STEP),
        );
        let words = Words::new(S::describe_request, S::describe_response);
        check_within(initial, &Vec::from_iter(key.iter().map(|it| it.entry)), limits, &words)
    };

    // A short search of each key comes first, so that a hard one does not hide the violation of another.
    let mut keys = Vec::from_iter(by_key(entries));
    if keys.len() > 1 {
        let mut open = Vec::new();
        for key in keys {
            match decide(key, 0) {
                Verdict::Linearizable => {}
                Verdict::Undecided { .. } => open.push(key),
                Verdict::Violation { .. } => {
                    open = vec![key];
                    break;
                }
            }
        }
        keys = open;
    }

    let mut undecided = 0;
    for key in keys {
        match decide(key, budget) {
            Verdict::Linearizable => {}
            Verdict::Violation { window, explanation, .. } => {
                return Err(Anomaly::new(LINEARIZABILITY, explanation)
                    .with_operations(window.into_iter().map(|at| key[at].index)));
            }
            Verdict::Undecided { .. } if undecided + 1 < MAX_UNDECIDED_KEYS => undecided += 1,
            Verdict::Undecided { .. } => break,
        }
    }

    if undecided == 0 {
        return Ok(());
    }
    Err(Anomaly::new(
        UNDECIDED,
        format!(
            "no read is plainly wrong, but the search has used up its steps or its memory; raise --budget from {millions}"
        ),
    ))
}
