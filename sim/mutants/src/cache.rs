//! The verdict cache, stored next to the builds, so that an interrupted run of several hours can resume.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{checkers::Word, mutants::Mutant};

/// The verdicts of earlier runs.
pub struct Kept {
    path: PathBuf,
    /// The digest of the current workspace.
    tree: u64,
    notes: Notes,
}

/// The cache entries, by [`Mutant::key`].
type Notes = BTreeMap<String, Note>;

/// The engines' verdicts on one mutant.
#[derive(Serialize, Deserialize)]
struct Note {
    /// The hash of the mutated file at that time.
    file: u64,
    /// The digest of the workspace at that time.
    tree: u64,
    words: Vec<(String, Word)>,
}

impl Kept {
    /// Loads the cache, or starts empty if `no_cache` is set.
    pub fn read(path: &Path, tree: u64, anew: bool) -> Self {
        let read = fs::read(path).ok().filter(|_| !anew);
        let notes = read.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { path: path.to_path_buf(), tree, notes }
    }

    /// Returns the cached verdicts of these engines, if the mutated file is unchanged. A survivor is retested after any
    /// change to the workspace, which may have added tests, unless its survival is explained.
    pub fn words(
        &self,
        mutant: &Mutant,
        judges: &[&'static str],
        has_reason: bool,
    ) -> Vec<(&'static str, Word)> {
        let note = self.notes.get(&mutant.key()).filter(|note| note.file == mutant.text);
        let holds = |note: &&Note| {
            let is_caught = note.words.iter().any(|(_, word)| word.failed.is_some());
            is_caught || has_reason || note.tree == self.tree
        };
        let words = note.filter(holds).into_iter().flat_map(|note| &note.words);
        let known = words.filter_map(|(name, word)| {
            let judge = judges.iter().find(|judge| *judge == name)?;
            Some((*judge, word.clone()))
        });
        known.collect()
    }

    /// Records the verdicts on a mutant.
    ///
    /// # Errors
    ///
    /// The cache cannot be written.
    pub fn note(&mut self, mutant: &Mutant, words: &[(&'static str, Word)]) -> Result<()> {
        let words = words.iter().map(|(judge, word)| ((*judge).to_string(), word.clone()));
        let note = Note { file: mutant.text, tree: self.tree, words: words.collect() };
        self.notes.insert(mutant.key(), note);
        // Write and rename, so that an interruption leaves the old cache intact.
        let new = self.path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.notes)?)?;
        fs::rename(&new, &self.path).with_context(|| self.path.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sites;

    #[test]
    fn what_was_noticed_counts_for_the_same_file_and_what_was_not_for_the_same_tests() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kept.json");
        let found = sites::find("fn f(a: u32, b: u32) -> bool {\n    a < b && b < a\n}").unwrap();
        let of = |at: usize, text| Mutant {
            number: 1,
            file: "f.rs".into(),
            line: String::new(),
            site: found[at].clone(),
            text,
        };
        let word = |failed: Option<&str>| Word {
            failed: failed.map(str::to_string),
            seeds: None,
            took: Duration::from_millis(5),
            is_same: false,
        };
        let mut kept = Kept::read(&path, 1, false);
        assert_eq!(kept.words(&of(0, 1), &["unit"], false), []);
        kept.note(&of(0, 1), &[("unit", word(Some("a test")))]).unwrap();
        kept.note(&of(1, 1), &[("unit", word(None))]).unwrap();
        for (tree, text, anew, knows) in [
            (1, 1, false, [true, true]),
            (2, 1, false, [true, false]),
            (1, 2, false, [false, false]),
            (1, 1, true, [false, false]),
        ] {
            let kept = Kept::read(&path, tree, anew);
            let words = [0, 1].map(|at| !kept.words(&of(at, text), &["unit"], false).is_empty());
            assert_eq!(words, knows, "{tree} {text} {anew}");
        }
        let later = Kept::read(&path, 2, false);
        assert_eq!(
            later.words(&of(1, 1), &["unit"], true).len(),
            1,
            "explained survivors stay cached"
        );
        // Verdicts of an engine that no longer exists are ignored.
        assert_eq!(Kept::read(&path, 1, false).words(&of(0, 1), &["model"], false), []);
    }
}
