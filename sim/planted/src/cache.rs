//! The result cache, stored next to the builds, so that an interrupted run of several hours can resume. It is valid
//! only for an identical source tree.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{
    engine::{Engine, Found},
    patch::Bug,
    tree,
};

/// The results of earlier runs.
pub struct ResultCache {
    path: PathBuf,
    contents: CacheFile,
}

#[derive(Default, Serialize, Deserialize)]
struct CacheFile {
    /// The digest of the source tree that the results belong to.
    tree: u64,
    /// The control runs that passed.
    control: Vec<Search>,
    /// Each engine's result, by bug.
    found: BTreeMap<String, Vec<(Engine, Option<Found>)>>,
}

/// The scope of one engine's search.
#[derive(Serialize, Deserialize)]
pub struct Search {
    /// The engine.
    pub engine: Engine,
    /// The tests that it runs, and the properties of interest.
    pub may_fail: BTreeSet<String>,
    /// The models that it explores. Empty means all.
    pub models: BTreeSet<String>,
}

impl Search {
    /// Returns whether this search includes everything that `other` would run.
    fn covers(&self, other: &Self) -> bool {
        let has_all_models = self.models.is_empty()
            || !other.models.is_empty() && other.models.is_subset(&self.models);
        self.engine == other.engine
            && match self.engine {
                Engine::Simulation | Engine::Servers | Engine::Trace => true,
                Engine::Model => has_all_models,
                Engine::Loom | Engine::Unit => other.may_fail.is_subset(&self.may_fail),
            }
    }
}

impl ResultCache {
    /// Loads the cache. It starts empty if `no_cache` is set or the source tree has changed.
    ///
    /// # Errors
    ///
    /// The source tree cannot be read.
    pub fn read(root: &Path, path: PathBuf, no_cache: bool) -> Result<Self> {
        let tree = tree::digest(root)?;
        let read = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let contents = read.filter(|contents: &CacheFile| contents.tree == tree && !no_cache);
        let contents = contents.unwrap_or_else(|| CacheFile { tree, ..CacheFile::default() });
        Ok(Self { path, contents })
    }

    /// Returns whether a control run that covers this search has passed.
    pub fn is_clean(&self, search: &Search) -> bool {
        self.contents.control.iter().any(|made| made.covers(search))
    }

    /// Records a control run that passed.
    ///
    /// # Errors
    ///
    /// The cache cannot be written.
    pub fn record_clean(&mut self, search: Search) -> Result<()> {
        self.contents.control.push(search);
        self.write()
    }

    /// Returns the cached results for a bug, if any.
    pub fn found(&self, bug: &Bug) -> Option<Vec<(Engine, Option<Found>)>> {
        self.contents.found.get(&cache_key(bug)).cloned()
    }

    /// Records the results for a bug.
    ///
    /// # Errors
    ///
    /// The cache cannot be written.
    pub fn record_results(&mut self, bug: &Bug, found: &[(Engine, Option<Found>)]) -> Result<()> {
        self.contents.found.insert(cache_key(bug), found.to_vec());
        self.write()
    }

    fn write(&self) -> Result<()> {
        if let Some(dir) = self.path.parent() {
            fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        }
        // Write and rename, so that an interruption leaves the old cache intact.
        let new = self.path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.contents)?)?;
        fs::rename(&new, &self.path).with_context(|| self.path.display().to_string())
    }
}

/// Returns a bug's cache key, which changes with its patch, engines, expected failures and models.
fn cache_key(bug: &Bug) -> String {
    let mut hasher = DefaultHasher::new();
    format!("{:?} {:?} {:?}", bug.kind, bug.may_fail, bug.models).hash(&mut hasher);
    format!("{} {:016x}", bug.id, hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{patch::Kind, tree::PATCHES};

    #[test]
    fn cache_is_valid_only_for_same_tree_and_patch() {
        let dir = tempfile::tempdir().unwrap();
        let (root, path) = (dir.path().join("root"), dir.path().join("bugs/kept.json"));
        fs::create_dir_all(root.join("kv")).unwrap();
        fs::create_dir_all(root.join(PATCHES)).unwrap();
        fs::write(root.join("kv/lib.rs"), "one").unwrap();
        let bug = |patch: &str| Bug {
            id: "01".into(),
            title: String::new(),
            source: String::new(),
            kind: Kind::Patch(patch.into(), vec![Engine::Unit]),
            may_fail: Vec::new(),
            models: Vec::new(),
            no_replay: None,
        };
        let read = |no_cache| ResultCache::read(&root, path.clone(), no_cache).unwrap();
        let mut cache = read(false);
        let search = |engine, names: &[&str]| {
            let names: BTreeSet<String> = names.iter().map(ToString::to_string).collect();
            Search { engine, may_fail: names.clone(), models: names }
        };
        let (tests, model) = (search(Engine::Unit, &["t1", "t2"]), search(Engine::Model, &["m1"]));
        assert!(!cache.is_clean(&tests) && cache.found(&bug("a")).is_none());
        cache.record_clean(tests).unwrap();
        cache.record_clean(model).unwrap();
        cache.record_results(&bug("a"), &[(Engine::Unit, None)]).unwrap();

        fs::write(root.join(PATCHES).join("02.patch"), "another bug").unwrap();
        let cache = read(false);
        for (engine, names, is_clean) in [
            (Engine::Unit, &["t2"][..], true),
            (Engine::Unit, &["t3"], false),
            (Engine::Loom, &["t2"], false),
            (Engine::Model, &["m1"], true),
            // Empty means all models.
            (Engine::Model, &[], false),
        ] {
            assert_eq!(cache.is_clean(&search(engine, names)), is_clean, "{engine:?} {names:?}");
        }
        assert!(cache.found(&bug("a")).is_some_and(|found| found[0].0 == Engine::Unit));
        assert!(cache.found(&bug("b")).is_none());
        assert!(read(true).found(&bug("a")).is_none());

        fs::write(root.join("kv/lib.rs"), "two").unwrap();
        let cache = read(false);
        assert!(
            !cache.is_clean(&search(Engine::Unit, &["t2"])) && cache.found(&bug("a")).is_none()
        );
    }
}
