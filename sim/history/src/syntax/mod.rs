//! The syntax of histories: JSON, all that Clojure prints, and Jepsen's columns.

mod columns;
mod datum;
mod error;
mod reader;
mod records;

pub(super) use self::{
    datum::Datum,
    error::HistoryError,
    records::{Record, Records, Syntax},
};
