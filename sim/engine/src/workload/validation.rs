//! The checks that every history must pass before its responses mean anything.

use super::anomaly::Anomaly;
use crate::record::history::{Outcome, RecordedOperation};

/// Returns the anomaly of a history that no client could have recorded.
pub(super) fn malformed(cause: String, operations: impl IntoIterator<Item = usize>) -> Anomaly {
    Anomaly::new("malformed history", cause).with_operations(operations)
}

/// Checks that each operation completes after its invocation, and that each success has a completion.
pub(super) fn check_times<A, R>(history: &[RecordedOperation<A, R>]) -> Result<(), Anomaly> {
    for (op, RecordedOperation { invoked, returned, outcome, .. }) in history.iter().enumerate() {
        let cause = match returned {
            Some(returned) if returned < invoked => {
                format!("op {op} completed at {returned}, before its invocation at {invoked}")
            }
            None if matches!(outcome, Outcome::Ok(_)) => {
                format!("op {op} succeeded, but has no time of completion")
            }
            _ => continue,
        };
        return Err(malformed(cause, [op]));
    }
    Ok(())
}

/// Returns the time by which an operation had certainly taken effect. Only a success has one.
pub(super) fn acknowledged<A, R>(operation: &RecordedOperation<A, R>) -> Option<u64> {
    operation.outcome.answer().and(operation.returned)
}

/// Returns whether an operation certainly had no effect.
pub(super) fn has_failed<A, R>(operation: &RecordedOperation<A, R>) -> bool {
    matches!(operation.outcome, Outcome::Failed(_))
}

/// Checks that the `writer` of a value may have taken effect before `reader` completed. `sighting` describes what the
/// reader saw, and `name` is the anomaly otherwise.
pub(super) fn check_origin<A, R>(
    history: &[RecordedOperation<A, R>],
    reader: usize,
    writer: Option<usize>,
    name: &'static str,
    sighting: impl FnOnce() -> String,
) -> Result<(), Anomaly> {
    let returned = history[reader].returned.unwrap_or(u64::MAX);
    let cause = match writer {
        None => "no operation wrote it".to_owned(),
        Some(writer) if has_failed(&history[writer]) => {
            format!("op {writer}, which wrote it, failed")
        }
        Some(writer) if history[writer].invoked > returned => {
            format!("op {writer}, which wrote it, began only afterwards")
        }
        Some(_) => return Ok(()),
    };

    let explanation = format!("op {reader} {}, but {cause}", sighting());
    Err(Anomaly::new(name, explanation).with_operations(writer).with_operations([reader]))
}
