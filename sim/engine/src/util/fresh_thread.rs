//! Jobs that start with empty thread-local state.

use std::thread;

/// Runs a job on a new thread, and waits for its result.
///
/// # Errors
///
/// Returns the job's panic.
pub fn run<R: Send>(job: impl FnOnce() -> R + Send) -> thread::Result<R> {
    let mut result = None;
    run_boxed(Box::new(|| result = Some(job())))?;
    Ok(result.expect("the job has returned"))
}

/// The compiler copies the start of a thread, which is large, for each type of job.
fn run_boxed(job: Box<dyn FnOnce() + Send + '_>) -> thread::Result<()> {
    thread::scope(|scope| scope.spawn(job).join())
}
