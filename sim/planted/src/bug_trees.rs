//! Where bugs are planted.

use std::path::Path;

use anyhow::Result;
use harness::text;

use crate::{
    combine::Combined,
    engine,
    patch::{self, Bug},
    tree::{self, Planted},
};

/// Where bugs are planted: one tree has most of them.
pub struct Nursery<'a> {
    root: &'a Path,
    tree: &'a Path,
    /// What one tree has of them.
    pub combined: Combined,
}

impl<'a> Nursery<'a> {
    /// Lays and builds the tree that has most of these bugs.
    ///
    /// # Errors
    ///
    /// A patch does not apply, or a file cannot be written.
    pub fn new(
        root: &'a Path,
        tree: &'a Path,
        bugs: &[Bug],
        doing: impl Fn(String),
    ) -> Result<Self> {
        let nursery = Self { root, tree, combined: Combined::of(root, bugs)? };
        let planted = nursery.plant_none()?;
        let told = |stage: &str| doing(format!("all bugs in one tree: {stage}"));
        match engine::build(planted, &["sim", "model"], &told) {
            Ok(_) => Ok(nursery),
            Err(why) => {
                // Each builds by itself: it only takes longer.
                text::tell(&format!(
                    "the bugs are planted one by one, for together they do not build: {why:#}"
                ));
                Ok(Self { combined: Combined::default(), ..nursery })
            }
        }
    }

    /// The tree with nothing on.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn plant_none(&self) -> Result<Planted<'a>> {
        tree::lay(self.root, self.tree, &self.combined.files)?;
        Ok(Planted { tree: self.tree, number: 0 })
    }

    /// The tree with this bug.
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
