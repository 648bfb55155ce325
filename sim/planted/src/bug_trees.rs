//! The source trees in which bugs are planted.

use std::path::Path;

use anyhow::Result;
use harness::text;

use crate::{
    combine::Combined,
    engine,
    patch::{self, Bug},
    tree::{self, Planted},
};

/// Prepares the source tree for each bug. Most bugs share one combined tree, and so one build.
pub struct BugTrees<'a> {
    root: &'a Path,
    tree: &'a Path,
    /// The bugs in the shared tree.
    pub combined: Combined,
}

impl<'a> BugTrees<'a> {
    /// Writes and builds the shared tree for these bugs.
    ///
    /// # Errors
    ///
    /// A patch does not apply, or a file cannot be written.
    pub fn new(
        root: &'a Path,
        tree: &'a Path,
        bugs: &[Bug],
        progress: impl Fn(String),
    ) -> Result<Self> {
        let trees = Self { root, tree, combined: Combined::of(root, bugs)? };
        let planted = trees.plant_none()?;
        let report_stage = |stage: &str| progress(format!("all bugs in one tree: {stage}"));
        match engine::build(planted, &["sim", "model"], &report_stage) {
            Ok(_) => Ok(trees),
            Err(error) => {
                // Fall back to one build per bug, which is only slower.
                text::tell(&format!(
                    "the shared tree does not build; planting the bugs one at a time: {error:#}"
                ));
                Ok(Self { combined: Combined::default(), ..trees })
            }
        }
    }

    /// Returns the shared tree with no bug enabled.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn plant_none(&self) -> Result<Planted<'a>> {
        tree::lay(self.root, self.tree, &self.combined.files)?;
        Ok(Planted { tree: self.tree, number: 0 })
    }

    /// Returns a tree with this bug enabled.
    ///
    /// # Errors
    ///
    /// The patch does not apply, or a file cannot be written.
    pub fn plant(&self, id: &str, patch: &str) -> Result<Planted<'a>> {
        match self.combined.numbers.get(id) {
            Some(number) => Ok(Planted { number: *number, ..self.plant_none()? }),
            None => {
                patch::apply(self.root, self.tree, patch)?;
                Ok(Planted { tree: self.tree, number: 0 })
            }
        }
    }
}
