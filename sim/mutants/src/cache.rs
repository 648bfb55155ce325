//! The verdict cache, stored next to the builds, so that an interrupted run of several hours can resume.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{checkers::Verdict, mutants::Mutant};

/// The verdicts of earlier runs.
pub struct VerdictCache {
    path: PathBuf,
    /// The digest of the current workspace.
    tree: u64,
    entries: Entries,
}

/// The cache entries, by [`Mutant::key`].
type Entries = BTreeMap<String, CacheEntry>;

/// The engines' verdicts on one mutant.
#[derive(Serialize, Deserialize)]
struct CacheEntry {
    /// The hash of the mutated file at that time.
    file: u64,
    /// The digest of the workspace at that time.
    tree: u64,
    words: Vec<(String, Verdict)>,
}

impl VerdictCache {
    /// Loads the cache, or starts empty if `no_cache` is set.
    pub fn read(path: &Path, tree: u64, no_cache: bool) -> Self {
        let read = fs::read(path).ok().filter(|_| !no_cache);
        let entries =
            read.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { path: path.to_path_buf(), tree, entries }
    }

    /// Returns the cached verdicts of these engines, if the mutated file is unchanged. A survivor is retested after any
    /// change to the workspace, which may have added tests, unless its survival is explained.
    pub fn words(
        &self,
        mutant: &Mutant,
        engines: &[&'static str],
        has_reason: bool,
    ) -> Vec<(&'static str, Verdict)> {
        let note = self.entries.get(&mutant.key()).filter(|note| note.file == mutant.file_hash);
        let is_valid = |note: &&CacheEntry| {
            let is_caught = note.words.iter().any(|(_, verdict)| verdict.failed.is_some());
            is_caught || has_reason || note.tree == self.tree
        };
        let words = note.filter(is_valid).into_iter().flat_map(|note| &note.words);
        let known = words.filter_map(|(name, verdict)| {
            let engine = engines.iter().find(|engine| *engine == name)?;
            Some((*engine, verdict.clone()))
        });
        known.collect()
    }

    /// Records the verdicts on a mutant.
    ///
    /// # Errors
    ///
    /// The cache cannot be written.
    pub fn note(&mut self, mutant: &Mutant, words: &[(&'static str, Verdict)]) -> Result<()> {
        let words = words.iter().map(|(engine, verdict)| ((*engine).to_string(), verdict.clone()));
        let note = CacheEntry { file: mutant.file_hash, tree: self.tree, words: words.collect() };
        self.entries.insert(mutant.key(), note);
        // Write and rename, so that an interruption leaves the old cache intact.
        let new = self.path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.entries)?)?;
        fs::rename(&new, &self.path).with_context(|| self.path.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sites;

    #[test]
    fn cache_expires_detections_by_file_and_survivors_by_workspace() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kept.json");
        let found = sites::find("fn f(a: u32, b: u32) -> bool {\n    a < b && b < a\n}").unwrap();
        let mutant_at = |at: usize, text| Mutant {
            number: 1,
            file: "f.rs".into(),
            line: String::new(),
            site: found[at].clone(),
            file_hash: text,
        };
        let verdict = |failed: Option<&str>| Verdict {
            failed: failed.map(str::to_string),
            seeds: None,
            took: Duration::from_millis(5),
            is_same: false,
        };
        let mut cache = VerdictCache::read(&path, 1, false);
        assert_eq!(cache.words(&mutant_at(0, 1), &["unit"], false), []);
        cache.note(&mutant_at(0, 1), &[("unit", verdict(Some("a test")))]).unwrap();
        cache.note(&mutant_at(1, 1), &[("unit", verdict(None))]).unwrap();
        for (tree, text, no_cache, is_cached) in [
            (1, 1, false, [true, true]),
            (2, 1, false, [true, false]),
            (1, 2, false, [false, false]),
            (1, 1, true, [false, false]),
        ] {
            let cache = VerdictCache::read(&path, tree, no_cache);
            let words =
                [0, 1].map(|at| !cache.words(&mutant_at(at, text), &["unit"], false).is_empty());
            assert_eq!(words, is_cached, "{tree} {text} {no_cache}");
        }
        let later = VerdictCache::read(&path, 2, false);
        assert_eq!(
            later.words(&mutant_at(1, 1), &["unit"], true).len(),
            1,
            "explained survivors stay cached"
        );
        // Verdicts of an engine that no longer exists are ignored.
        assert_eq!(
            VerdictCache::read(&path, 1, false).words(&mutant_at(0, 1), &["model"], false),
            []
        );
    }
}
