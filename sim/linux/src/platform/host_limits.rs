//! The limits of the host, which all runs of this process share.
//!
//! Whether a run meets one depends on the other jobs, so a program must never get such an error as its own.

use std::{io, panic::resume_unwind, sync::Once};

use harness::{Violation, guest::CONFIGURATION};
use nix::{
    errno::Errno,
    sys::resource::{Resource, getrlimit, setrlimit},
};

/// Raises the soft limit on our descriptors to the hard one, because each open file of the host costs one. A program has simulated
/// limits, and does not see this.
pub(crate) fn raise_descriptor_limit() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        // If the host refuses, a shortage is still reported when it occurs.
        let _ = getrlimit(Resource::RLIMIT_NOFILE)
            .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    });
}

/// Ends the run without a verdict, if the error of a real call means that the host lacks something.
pub(super) fn check_shortage(error: Errno) {
    let (resource, remedy) = match error {
        Errno::EMFILE => ("descriptors", "raise the hard limit of `ulimit -n`"),
        Errno::ENFILE => ("open files", "raise the sysctl fs.file-max"),
        Errno::EAGAIN => ("processes", "raise `ulimit -u` or the container's limit on processes"),
        Errno::ENOMEM => ("memory", "use a larger host"),
        _ => return,
    };
    let message = format!(
        "the host has run out of {resource} ({error}), which is no fault of the program. Run fewer seeds at once with --jobs, or {remedy}"
    );
    resume_unwind(Box::new(Violation::new(CONFIGURATION, message)));
}

/// Like [`check_shortage`], for an error of the standard library.
pub(super) fn check_io_shortage(error: &io::Error) {
    if let Some(number) = error.raw_os_error() {
        check_shortage(Errno::from_raw(number));
    }
}
