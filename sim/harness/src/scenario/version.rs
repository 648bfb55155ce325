//! The version of the format of scenario files.

use serde::{Deserialize, Serialize};

/// It rises when a field changes its meaning, or goes. A new field with a default leaves older files as they are.
const CURRENT: u32 = 1;

/// The version of a scenario file. It is the first field, so a file of another version is refused before any of it is read.
/// A file that names none has version 1.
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
            "the file has version {version}, and this program reads version {CURRENT}: replay it with the program that wrote it"
        ))
    }
}
