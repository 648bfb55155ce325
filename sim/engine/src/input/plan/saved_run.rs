//! The record of the run that a scenario of programs was saved from. None of it changes a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The failure of a run, and the hash of its event log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedRun {
    pub log_hash: String,
    pub property: String,
    pub what: String,
}

/// The hashes of files, by directory and name. A directory ends with `/`, and the name `.` stands for its list of names.
pub type FileHashes = BTreeMap<String, BTreeMap<String, String>>;
