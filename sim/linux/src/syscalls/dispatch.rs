//! The two uses of the table in a run: the filter, and the attempt at a call.

use std::sync::LazyLock;

use syscalls::Sysno;

use super::{row::Row, table::sections};
use crate::{
    abi::Call,
    kernel::{routines::call::Reply, state::Kernel},
    platform::Filter,
    trace::Signature,
};

pub(crate) static TABLE: LazyLock<Table> = LazyLock::new(Table::new);

/// How an attempt at a call has gone.
pub(crate) enum Attempt {
    /// The call has returned this result.
    Returned(Call, i64),
    /// The real kernel must make it, so the thread runs on in the same turn.
    Passed,
    /// It waits, a signal has come first, or it never returns.
    Unfinished,
}

/// The rows, by the numbers of their calls.
pub(crate) struct Table(Vec<Option<Row>>);

impl Table {
    fn new() -> Self {
        let mut rows = Vec::new();
        rows.resize_with(Sysno::table_size(), || None);

        for row in sections().into_iter().flat_map(|(_, rows)| rows) {
            let call = row.call;
            assert!(rows[call as usize].replace(row).is_none(), "{call} has two rows");
        }
        Self(rows)
    }

    pub(crate) fn filter(&self) -> Filter {
        Filter::new(self.0.iter().flatten().filter_map(|row| Some((row.call, row.exemption?))))
    }

    /// Tries the current thread's call, unless a signal comes first.
    pub(crate) fn attempt(&self, kernel: &mut Kernel) -> Attempt {
        let id = kernel.threads.thread_id();
        let call = kernel.threads.thread().tracee.call();
        let row = self.0.get(call.number as usize).and_then(Option::as_ref);
        let is_restartable = row.is_none_or(|row| row.is_restartable);
        if kernel.interrupt_call(is_restartable) {
            return Attempt::Unfinished;
        }

        kernel.trace_attempt(row.map_or(&Signature::UNKNOWN, |row| &row.signature));
        kernel.namespace.set_time(&kernel.clock);
        let outcome = kernel.as_current_process(|kernel| match row {
            Some(row) => row.handle(kernel, call.arguments),
            None => kernel.refuse_call(),
        });
        if kernel.watches.take_new_events() {
            kernel.threads.notify();
        }

        match outcome.unwrap_or_else(|error| Reply::Value(-(error as i64))) {
            Reply::Value(result) => {
                kernel.end_call(id, result, row.is_some_and(|row| row.is_poll(result)));
                Attempt::Returned(call, result)
            }
            Reply::Park(wait) => {
                kernel.threads.thread().park(wait);
                // The call may have unblocked a pending signal.
                if kernel.progress().wait_mask.is_some() {
                    kernel.interrupt_call(is_restartable);
                }
                Attempt::Unfinished
            }
            Reply::Pass => {
                kernel.record_call();
                Attempt::Passed
            }
            Reply::Never => Attempt::Unfinished,
        }
    }
}
