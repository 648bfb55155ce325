//! What a test gives to the loading of its compose file.

use std::path::PathBuf;

use sim_image::source::Sources;

use crate::config::schema::File;

/// The files of the test that decide its roles.
pub(in crate::config) struct Inputs<'a> {
    pub(in crate::config) paths: Vec<PathBuf>,
    pub(in crate::config) file: &'a File,
    pub(in crate::config) sources: &'a Sources,
    /// The paths that a mount must not show, because the test itself writes or reads them.
    pub(in crate::config) excluded: &'a [PathBuf],
}
