//! The version of the scenario file format.

use serde::{Deserialize, Serialize};

/// Incremented when a field is removed or changes its meaning. A new field with a default needs no new version.
const CURRENT: u32 = 1;

/// The format version of a scenario file. It is the first field, so a file of another version is rejected before the
/// rest is parsed. A file without the field has version 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct FileVersion;

impl From<FileVersion> for u32 {
    fn from(_: FileVersion) -> Self {
        CURRENT
    }
}

impl TryFrom<u32> for FileVersion {
    type Error = String;

    fn try_from(version: u32) -> Result<Self, String> {
        if version == CURRENT {
            return Ok(Self);
        }
        Err(format!(
            "the file has version {version}, but this program reads version {CURRENT}: replay it with the program that wrote it"
        ))
    }
}
