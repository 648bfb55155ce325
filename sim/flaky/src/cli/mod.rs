//! The commands `flaky` and `exec`: their flags, and the reporters of their results. Only this module prints.

mod debugger;
pub mod exec;
pub mod flaky;
mod machine;
mod remark;
