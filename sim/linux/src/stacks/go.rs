//! Go's threads trade their goroutines, and most of them only wait for one. So a report names goroutines, and omits the idle threads.

use super::files::files_of;
use crate::{abi::Id, code::Frame, kernel::state::Kernel};

/// Returns whether a stack is that of a thread or a goroutine which runs only Go's runtime.
pub(crate) fn is_idle_in_go(frames: &[Frame]) -> bool {
    let is_of_go =
        |frame: &Frame| frame.function.as_ref().is_some_and(|name| name.starts_with("runtime."));
    frames.iter().all(Frame::is_runtime) && frames.iter().any(is_of_go)
}

/// Returns whether a stack is that of Go's monitor, which wakes all the time and never runs a goroutine.
pub(crate) fn is_go_monitor(frames: &[Frame]) -> bool {
    frames.iter().any(|frame| frame.function.as_deref() == Some("runtime.sysmon"))
}

/// Returns the label, the state and the frames of each goroutine that has no thread, in the process of this thread.
pub(crate) fn parked_goroutines(kernel: &Kernel, id: Id) -> Vec<(String, String, Vec<Frame>)> {
    let files = files_of(kernel, id);
    let mut parked = Vec::new();
    for (goroutine, frames) in kernel.threads.existing_thread(id).tracee.parked_goroutines(&files) {
        let Some(own) = frames.iter().position(|frame| !frame.is_runtime()) else { continue };

        // The function that the user has called says what it waits for.
        let state = match frames[..own].last().and_then(|frame| frame.function.as_ref()) {
            Some(function) => format!("waits in {}", function.escape_debug()),
            None => "has not started".into(),
        };
        parked.push((format!("goroutine {goroutine}"), state, frames));
    }
    parked
}
