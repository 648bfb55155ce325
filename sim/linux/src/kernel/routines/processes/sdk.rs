//! The ways in which an assertion of an SDK of Antithesis can get lost on its way to the SDK's file.

use libc::{SIGKILL, SIGTERM, WIFSIGNALED, WTERMSIG, c_int};

use crate::{abi::Id, kernel::state::Kernel, supervision::SDK_FILE};

impl Kernel {
    /// Reports a process whose SDK will not use the file. An SDK looks for its native library just before it decides that.
    pub(crate) fn check_sdk_start(&mut self) {
        if !self.recorder.accepts_assertions {
            return self
                .recorder
                .report("uses an SDK of Antithesis, whose assertions are off (`assertions`)");
        }

        let variable = format!("ANTITHESIS_SDK_LOCAL_OUTPUT={SDK_FILE}");
        let environment = self.threads.thread().tracee.environment();
        if environment.is_some_and(|text| text.split('\0').all(|entry| entry != variable)) {
            self.recorder.lose_assertions(
                "uses an SDK of Antithesis in a process that has lost or changed ANTITHESIS_SDK_LOCAL_OUTPUT",
            );
        }
    }

    /// Reports the message that a process leaves unfinished, before it ends with a wait status.
    pub(crate) fn end_sdk_message(&mut self, process: Id, status: c_int) {
        let Some(start) = self.recorder.sdk_messages.take_partial(process) else { return };

        // A kill may come at any moment, and loses no more than one just before the message.
        if WIFSIGNALED(status) && matches!(WTERMSIG(status), SIGKILL | SIGTERM) {
            return;
        }

        // A fault may have caused the error, or have stalled the thread that was writing. Only otherwise is the program to blame.
        if status == 0 && self.threads.threads_of(process).len() <= 1 {
            self.recorder.record_cut_sdk_line(start);
        } else {
            self.recorder
                .report(format!("has a line in {SDK_FILE} that the end of its process cuts off"));
        }
    }
}
