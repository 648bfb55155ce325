//! The frames of a stack that a report shows.

use crate::code::Frame;

/// Returns the frames of the user's code: those with source lines if there are any, and all if every one is the runtime's.
pub(crate) fn own_frames(frames: &[Frame]) -> Vec<&Frame> {
    let filters: [fn(&&Frame) -> bool; 3] = [
        |frame| !frame.is_runtime() && frame.line().is_some(),
        |frame| !frame.is_runtime(),
        |_| true,
    ];
    let mut choices =
        filters.into_iter().map(|filter| frames.iter().filter(filter).collect::<Vec<_>>());
    choices.find(|own| !own.is_empty()).unwrap_or_default()
}

/// Returns the innermost frame of the user's code with the line of its caller, because that frame may be a small helper's.
pub(crate) fn with_caller(frames: &[Frame]) -> String {
    match own_frames(frames)[..] {
        [] => String::new(),
        [frame, caller, ..] if caller.line().is_some() => {
            format!(" {frame}, called from {}", caller.short_position())
        }
        [frame, ..] => format!(" {frame}"),
    }
}
