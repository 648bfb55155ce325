//! Finds the flaky tests of a suite, as `orrery-sim flaky` does.

mod report;

pub use self::report::{Cause, Finding, Period, Rate, Report, TestReport, Verdict};
