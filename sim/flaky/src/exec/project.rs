//! A project of the host in which a command runs in place.
//!
//! The command sees the project at its [alias](sim_image::host::aliases), to which the paths that a build has recorded lead too, and its
//! size costs nothing. A file moves to the node's memory when the command first changes it.

use std::{collections::BTreeSet, path::Path};

use harness::guest::ROOT;
use sim_image::host::{
    aliases::{can_be_overlaid, top_of_project},
    directory_copy::{Source, children, text_of},
    generated::{is_cache, is_left_out},
};
use sim_linux::launch::recipe::temporary_entry;

/// The directory of saved stalls. No run sees it, or saving a failure would change the run that is to repeat it.
pub(crate) const SAVE_DIRECTORY: &str = ".orrery-sim";

/// All its paths are absolute, and those of the host.
pub(crate) struct Project {
    pub(super) start: String,
    /// The directories in which the command may make changes.
    pub(super) roots: Vec<String>,
    pub(super) read_only: Vec<String>,
    pub(super) hidden: Vec<String>,
}

impl Project {
    /// Finds the project of a directory. `start` has no links.
    pub(super) fn around(source: &Source, start: &Path, executable: &Path) -> Result<Self, String> {
        let mut roots = BTreeSet::from([top_of(&source.root)?, top_of(start)?]);

        // Cargo gives tests a directory among its outputs, which may be outside the project.
        let outputs = executable.ancestors().find(|directory| is_cache(directory));
        if let Some(outputs) = outputs
            && let Ok(top) = top_of(outputs)
        {
            // A node sees them at an alias of their own, which is not below their top.
            if !roots.iter().any(|root| outputs.starts_with(root)) {
                roots.insert(text_of(outputs)?);
            }
            roots.insert(top);
        }

        let mut hidden = children(&source.root)?;
        hidden.retain(|path| {
            is_left_out(path) && !executable.starts_with(path) && !start.starts_with(path)
        });
        hidden.push(source.root.join(SAVE_DIRECTORY));

        Ok(Self {
            start: text_of(start)?,
            roots: roots.into_iter().collect(),
            read_only: source
                .read_only
                .iter()
                .map(|path| text_of(path))
                .collect::<Result<_, _>>()?,
            hidden: hidden.iter().map(|path| text_of(path)).collect::<Result<_, _>>()?,
        })
    }
}

/// Returns the outermost directory of the project that contains a directory.
fn top_of(directory: &Path) -> Result<String, String> {
    if !can_be_overlaid(directory) {
        return Err(format!(
            "a node has its own files in {}, so no project can be there; move it to a directory of its own",
            directory.display()
        ));
    }

    // A node would lack the directories that lead to a project within one of its own.
    if directory.starts_with(ROOT) {
        return Ok(ROOT.into());
    }
    if let Some(entry) = temporary_entry(&text_of(directory)?) {
        return Ok(entry);
    }

    text_of(top_of_project(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlay_never_covers_the_files_of_a_node() {
        for directory in ["/", "/tmp", "/var", "/dev", "/proc/1", "/etc"] {
            assert!(top_of(directory.as_ref()).is_err(), "{directory}");
        }
        assert_eq!(top_of("/data/user/project".as_ref()).unwrap(), "/data");
        assert!(can_be_overlaid("/dev/shm/project".as_ref()));
    }
}
