//! The fixed paths at which a node sees the directories that differ between users and checkouts.
//!
//! | Path in a node | Directory of the host |
//! | --- | --- |
//! | `/sim-host/project` | The project that holds the test |
//! | `/sim-host/build-output` | Cargo's `target`, if that is outside the project |
//! | `/sim-host/toolchain` | The Rust toolchain that has built a test program, or that rustup chooses |
//! | `/sim-host/cargo-home`, `/sim-host/rustup-home` | The homes of cargo and rustup, for a command of Rust |
//! | `/sim-host/test-programs` | The test programs that the cache keeps |
//! | `/sim-host/user-home` | The user's home directory |
//!
//! The real path of each is a symbolic link to its alias, so a path that a build has recorded still leads to the same file. Any other
//! name in `/sim-host` is a link to the project's neighbor of that name, which a relative path may mean.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use harness::low_level::sort;

use super::{
    cache,
    generated::{is_cache, is_own_bytecode},
};

/// The directory of all aliases.
pub const ALIAS_DIRECTORY: &str = "/sim-host";
pub const PROJECT: &str = "/sim-host/project";
const BUILD_OUTPUT: &str = "/sim-host/build-output";
const TOOLCHAIN: &str = "/sim-host/toolchain";
const CARGO_HOME: &str = "/sim-host/cargo-home";
const RUSTUP_HOME: &str = "/sim-host/rustup-home";
const TEST_PROGRAMS: &str = "/sim-host/test-programs";
const USER_HOME: &str = "/sim-host/user-home";

/// The directory of the cache that keeps test programs.
pub const KEPT_PROGRAMS: &str = "test-programs";
/// The directories that a power failure empties.
pub const TEMPORARY_DIRECTORIES: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];
/// The directories in which a node has made-up files.
const SYSTEM_DIRECTORIES: [&str; 4] = ["/dev", "/etc", "/proc", "/sys"];
/// The directories that have the same path for everyone, and that every program needs.
const SHARED_DIRECTORIES: [&str; 4] = ["/usr/bin", "/usr/lib", "/usr/sbin", "/usr/local/bin"];
/// The entries that mark the top of a project, or of one of its packages.
const MARKERS: [&str; 6] =
    [".git", "Cargo.toml", "go.mod", "go.work", "package.json", "pyproject.toml"];

#[derive(Clone, Debug)]
pub struct Alias {
    /// The path in a node.
    pub shown: &'static str,
    /// The path on the host. It passes through no link.
    pub real: String,
}

#[derive(Clone, Debug, Default)]
pub struct Aliases {
    /// One precedes those that contain it.
    entries: Vec<Alias>,
    /// The real path that no listing has, because a search writes it.
    unlisted: Option<PathBuf>,
}

impl Aliases {
    /// Returns the aliases for a test in a directory.
    pub fn around(directory: &Path) -> Self {
        let mut aliases = Self::default();
        if let Ok(directory) = directory.canonicalize() {
            aliases.add(PROJECT, top_of_project(&directory));
        }
        if let Some(cache) = cache::directory() {
            aliases.add(TEST_PROGRAMS, &cache.join(KEPT_PROGRAMS));
        }
        if let Some(home) = env::home_dir() {
            aliases.add(USER_HOME, &home);
        }
        aliases
    }

    /// Adds the directory of build outputs that holds an executable, unless that is in the project.
    pub fn with_outputs_of(mut self, executable: &Path) -> Self {
        if let Some(outputs) = executable.ancestors().find(|directory| is_cache(directory))
            && self.project().is_none_or(|project| !outputs.starts_with(project))
        {
            self.add(BUILD_OUTPUT, outputs);
        }
        self
    }

    /// Adds the directories of the installation of Rust that some variables name.
    pub fn with_rust(mut self, variables: &BTreeMap<String, String>) -> Self {
        let path_of = |name: &str| variables.get(name).map(Path::new);
        let of_cargo = path_of("CARGO").and_then(|cargo| cargo.ancestors().nth(2));
        if let Some(toolchain) = of_cargo.or(path_of("RUSTUP_TOOLCHAIN")) {
            self.add(TOOLCHAIN, toolchain);
        }

        // A home within the project already has a fixed path, at which the command may change it.
        for (shown, name) in [(CARGO_HOME, "CARGO_HOME"), (RUSTUP_HOME, "RUSTUP_HOME")] {
            if let Some(home) = path_of(name)
                && self.project().is_none_or(|project| !home.starts_with(project))
            {
                self.add(shown, home);
            }
        }
        self
    }

    /// Leaves a real path out of all listings.
    pub fn with_unlisted(self, unlisted: Option<PathBuf>) -> Self {
        Self { unlisted, ..self }
    }

    fn add(&mut self, shown: &'static str, directory: &Path) {
        let Ok(directory) = directory.canonicalize() else { return };
        let is_shared = SHARED_DIRECTORIES.iter().any(|it| Path::new(it).starts_with(&directory));
        if let Some(real) = directory.to_str()
            && can_be_overlaid(&directory)
            && !is_shared
            && self.entries.iter().all(|alias| alias.real != real)
        {
            self.entries.push(Alias { shown, real: real.into() });
            sort::by_key(&mut self.entries, |alias| std::cmp::Reverse(alias.real.len()));
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Alias> {
        self.entries.iter()
    }

    /// Returns the real path of the project, unless it can have no alias.
    pub fn project(&self) -> Option<&str> {
        self.iter().find(|alias| alias.shown == PROJECT).map(|alias| alias.real.as_str())
    }

    /// Returns whether a real path is bytecode that Python has cached for the project's own sources. Only some checkouts have it.
    pub fn is_project_bytecode(&self, real: &Path) -> bool {
        let Some(project) = self.project().filter(|project| real.starts_with(project)) else {
            return false;
        };
        let mut directories = real.ancestors().take_while(|path| path.starts_with(project));
        is_own_bytecode(real) && !directories.any(is_cache)
    }

    pub fn is_unlisted(&self, real: &Path) -> bool {
        self.unlisted.as_deref() == Some(real)
    }

    /// Returns the path at which a node sees a path of the host.
    pub fn shown(&self, real: &str) -> String {
        let replace = |alias: &Alias| rebase(real, &alias.real, alias.shown);
        self.iter().find_map(replace).unwrap_or_else(|| real.into())
    }

    /// Like [`shown`](Self::shown), for each path of a list such as `PATH`.
    pub fn shown_list(&self, list: &str) -> String {
        list.split(':').map(|path| self.shown(path)).collect::<Vec<_>>().join(":")
    }

    /// Returns the path of the host that a node means by a path.
    pub fn real(&self, shown: &str) -> String {
        let replace = |alias: &Alias| rebase(shown, alias.shown, &alias.real);
        let of_neighbor = || rebase(shown, ALIAS_DIRECTORY, self.above_project(1)?);
        let real = self.iter().find_map(replace).or_else(of_neighbor);
        real.unwrap_or_else(|| shown.into())
    }

    /// Returns the real path that is some levels above the project. That of the root is empty.
    pub fn above_project(&self, levels: usize) -> Option<&str> {
        let project = self.project()?;
        let end = project.rmatch_indices('/').nth(levels - 1).map_or(0, |(at, _)| at);
        Some(&project[..end])
    }

    /// Returns the target of a path that is a link only in a node: the real path of an alias, or a neighbor of the project.
    pub fn link_target(&self, shown: &str) -> Option<String> {
        let real = self.real(shown);
        if let Some(alias) = self.iter().find(|alias| alias.real == real) {
            return (alias.shown != shown && shown != ALIAS_DIRECTORY).then(|| alias.shown.into());
        }

        let (parent, name) = shown.rsplit_once('/')?;
        let is_neighbor = parent == ALIAS_DIRECTORY && name != "." && real != shown;
        (is_neighbor && Path::new(&real).exists()).then(|| self.shown(&real))
    }
}

/// Returns a path with another directory in place of one that contains it.
fn rebase(path: &str, from: &str, to: &str) -> Option<String> {
    let rest = path.strip_prefix(from)?;
    (rest.is_empty() || rest.starts_with('/')).then(|| format!("{to}{rest}"))
}

/// Returns the top of the repository that contains a directory, or else the outermost directory with a marker. A repository of dotfiles
/// is not a project.
pub fn top_of_project(directory: &Path) -> &Path {
    let home = env::home_dir().and_then(|home| home.canonicalize().ok());
    let may_be_top = |path: &&Path| can_be_overlaid(path) && home.as_deref() != Some(path);
    let is_marked = |path: &&Path| MARKERS.iter().any(|name| path.join(name).exists());
    let marked: Vec<_> = directory.ancestors().take_while(may_be_top).filter(is_marked).collect();

    let repository = marked.iter().find(|path| path.join(".git").is_dir());
    repository.or(marked.last()).unwrap_or(&directory)
}

/// Returns whether a directory is apart from those in which a node has files of its own.
pub fn can_be_overlaid(directory: &Path) -> bool {
    let holds = |path: &&str| Path::new(path).starts_with(directory);
    let is_within = |path: &&str| directory.starts_with(path);

    if TEMPORARY_DIRECTORIES.iter().any(holds) {
        return false;
    }
    TEMPORARY_DIRECTORIES.iter().any(is_within) || !SYSTEM_DIRECTORIES.iter().any(is_within)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aliases() -> Aliases {
        let entries = [(PROJECT, "/home/ann/shop"), (USER_HOME, "/home/ann")];
        let entries = entries.map(|(shown, real)| Alias { shown, real: real.into() });
        Aliases { entries: entries.into(), unlisted: None }
    }

    #[test]
    fn alias_replaces_only_entire_names() {
        for (real, shown) in [
            ("/home/ann/shop", "/sim-host/project"),
            ("/home/ann/shop/a.py", "/sim-host/project/a.py"),
            ("/home/ann/shopping", "/sim-host/user-home/shopping"),
            ("/home/anna", "/home/anna"),
        ] {
            assert_eq!(aliases().shown(real), shown);
            assert_eq!(aliases().real(shown), real);
        }
    }

    #[test]
    fn real_path_is_a_link_to_its_alias() {
        let target = |path| aliases().link_target(path);
        assert_eq!(target("/home/ann").as_deref(), Some(USER_HOME));
        assert_eq!(target("/sim-host/user-home/shop").as_deref(), Some(PROJECT));
        assert_eq!(target("/sim-host/shop").as_deref(), Some(PROJECT));
        for path in [ALIAS_DIRECTORY, PROJECT, USER_HOME, "/home"] {
            assert_eq!(target(path), None, "{path}");
        }
    }

    #[test]
    fn directories_of_the_system_have_no_alias() {
        for directory in ["/", "/tmp", "/usr", "/usr/bin", "/etc"] {
            assert_eq!(Aliases::around(directory.as_ref()).project(), None, "{directory}");
        }
    }
}
