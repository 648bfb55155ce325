//! The outputs and the verdicts of reports that no cheap search would give.

mod formats;
mod merging;
mod samples;
mod verdicts;
