//! The releases, and their builds from the git history in `target/releases`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

/// A released commit. Directories of that name have its data sample, here, and its frozen program, in `tests/frozen`.
#[derive(Clone, Copy)]
pub struct Release {
    pub commit: &'static str,
    /// Its version in the manual.
    version: &'static str,
}

pub const V0_1_0: Release = Release { commit: "4475b2b", version: "0.1.0" };
pub const V0_1_1: Release = Release { commit: "97f7b88", version: "0.1.1" };
pub const V0_1_2: Release = Release { commit: "c9aa626", version: "0.1.2" };
pub const V0_2_0: Release = Release { commit: "7922b694", version: "0.2.0" };
pub const V0_2_1: Release = Release { commit: "e91573da", version: "0.2.1" };
pub const V0_2_2: Release = Release { commit: "56c93570", version: "0.2.2" };
pub const V0_3_0: Release = Release { commit: "a3a5e919", version: "0.3.0" };
pub const RELEASES: [Release; 6] = [V0_1_0, V0_1_1, V0_1_2, V0_2_0, V0_2_1, V0_2_2];

/// A crate whose API is released.
#[derive(Clone, Copy)]
pub struct Crate {
    pub name: &'static str,
    directory: &'static str,
    /// The compiler flags that its users pass.
    pub flags: &'static str,
}

pub const MADSIM: &str = "--cfg madsim";
pub const CRATES: [Crate; 6] = [
    Crate { name: "kv", directory: "kv", flags: "" },
    Crate { name: "harness", directory: "sim/harness", flags: "" },
    Crate { name: "programs", directory: "sim/programs", flags: "" },
    Crate { name: "hooks", directory: "sim/hooks", flags: "" },
    Crate { name: "sim", directory: "sim", flags: MADSIM },
    Crate { name: "model", directory: "model", flags: MADSIM },
];

/// Returns the names of those crates that are built with these flags.
pub fn names_with_flags(crates: &[Crate], flags: &str) -> Vec<&'static str> {
    crates.iter().filter(|it| it.flags == flags).map(|it| it.name).collect()
}

pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the path of a file in this test's directory.
pub fn fixture(path: &str) -> PathBuf {
    workspace().join("tests/tests/compatibility").join(path)
}

/// Returns the path of a file in the package of the frozen programs.
fn frozen(path: &str) -> PathBuf {
    workspace().join("tests/frozen").join(path)
}

/// Returns a directory under `target/releases`, which it creates if needed.
pub fn directory(name: &str) -> PathBuf {
    let directory = workspace().join("target/releases").join(name);
    fs::create_dir_all(&directory).unwrap();
    directory
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(workspace()).stdin(Stdio::null());
    git
}

pub fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
}

pub fn rustc(flag: &str) -> String {
    let output = Command::new("rustc").arg(flag).output().expect("rustc runs");
    String::from_utf8(output.stdout).unwrap().trim().into()
}

impl Release {
    /// Returns the files of its frozen program, relative to their package.
    fn program_files(self) -> Vec<String> {
        let entries = fs::read_dir(frozen(self.commit)).into_iter().flatten();
        let names = entries.map(|entry| entry.unwrap().file_name());
        let files = names.map(|name| format!("{}/{}", self.commit, name.display()));
        files.filter(|file| file.ends_with(".rs")).collect()
    }

    /// Exports the sources if needed. If git lacks the commit, reports `check` as skipped and returns `None`.
    pub fn tree(self, check: &str) -> Option<Tree> {
        let commit = self.commit;
        let tree = Tree { release: self, sources: directory(commit).join("sources") };
        if tree.sources.is_dir() {
            return Some(tree);
        }
        let lookup = git().args(["cat-file", "-e", &format!("{commit}^{{commit}}")]).output();
        if !lookup.is_ok_and(|lookup| lookup.status.success()) {
            tests::skip(&format!(
                "{check}: git cannot find commit {commit}; use a full clone, or run `git fetch --unshallow`"
            ));
            return None;
        }
        // The rename makes the export atomic.
        let staging = tempfile::tempdir_in(directory(commit)).unwrap();
        let [archive, unpacked] = ["sources.tar", "sources"].map(|name| staging.path().join(name));
        run(git().args(["archive", "--prefix=sources/", commit, "--output"]).arg(&archive));
        run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(staging.path()));
        let renamed = fs::rename(unpacked, &tree.sources);
        assert!(tree.sources.is_dir(), "cannot create {}: {renamed:?}", tree.sources.display());
        Some(tree)
    }

    /// Builds the release's `orrery` without optimization, and returns its path. `None` as for [`Self::tree`].
    pub fn binary(self, check: &str) -> Option<PathBuf> {
        let tree = self.tree(check)?;
        let binary = tree.directory().join("orrery");
        if binary.exists() {
            return Some(binary);
        }

        // Another test may have built it while this one waited for its turn.
        let build = tree.build();
        if !binary.exists() {
            run(build.cargo("build", "").args(["--package", "kv", "--bin", "orrery"]));
            build.take("debug/orrery", &binary);
        }
        Some(binary)
    }
}

/// The sources of a release.
pub struct Tree {
    release: Release,
    sources: PathBuf,
}

impl Tree {
    /// Returns the directory for the products of its builds.
    pub fn directory(&self) -> PathBuf {
        directory(self.release.commit)
    }

    /// Returns the released crates that it has.
    pub fn crates(&self) -> Vec<Crate> {
        let exists = |it: &Crate| self.sources.join(it.directory).join("Cargo.toml").exists();
        CRATES.into_iter().filter(exists).collect()
    }

    /// Waits for the builds of other trees, and prepares one of this tree.
    pub fn build(&self) -> Build {
        let lock = File::create(directory("build").join("lock")).unwrap();
        lock.lock().unwrap();
        let package = directory(&format!("{}/user", self.release.commit));
        fs::write(package.join("Cargo.toml"), self.user_manifest()).unwrap();
        fs::copy(self.sources.join("Cargo.lock"), package.join("Cargo.lock")).unwrap();
        Build { package, host: rustc("--print=host-tuple"), _lock: lock }
    }

    /// Returns every cargo feature of its `harness`. The other crates have all of theirs by default.
    fn harness_features(&self) -> Vec<String> {
        let mut cargo = tests::process::cargo();
        cargo.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(&self.sources);
        let output = cargo.output().expect("cargo runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
        let packages = metadata["packages"].as_array().unwrap();
        let harness = packages.iter().find(|package| package["name"] == "harness").unwrap();
        harness["features"].as_object().unwrap().keys().cloned().collect()
    }

    /// Returns the lines of a manifest that depend on its crates with these flags.
    fn dependencies(&self, flags: &str) -> String {
        let line = |Crate { name, directory, .. }| {
            let path = self.sources.join(directory);
            let features = if name == "harness" { self.harness_features() } else { Vec::new() };
            format!("{name} = {{ path = {path:?}, features = {features:?} }}\n")
        };
        self.crates().into_iter().filter(|it| it.flags == flags).map(line).collect()
    }

    fn user_manifest(&self) -> String {
        let name = self.release.commit;
        let plain = self.dependencies("");
        let simulated = self.dependencies(MADSIM);

        let target = |file: &String| {
            let name = file.trim_end_matches(".rs").replace('/', "-");
            format!(r#"{{ name = "program-{name}", path = {:?} }}"#, frozen(file))
        };
        let programs = Vec::from_iter(self.release.program_files().iter().map(target)).join(", ");

        format!(
            r#"package = {{ name = "user-of-{name}", edition = "2024" }}
            workspace = {{}}
            test = [{programs}]
            profile.dev = {{ debug = false, incremental = false }}
            [dependencies]
            {plain}
            [target.'cfg(madsim)'.dependencies]
            {simulated}
            "#
        )
    }
}

/// A generated package that depends on a tree as a user's would, with its frozen program as its tests.
///
/// All trees share one target directory, and so their dependencies' builds. Their own workspaces could not: cargo
/// identifies a member by its relative path and its version, and would take one release's `kv` for another's.
pub struct Build {
    package: PathBuf,
    host: String,
    /// The final outputs of all trees have the same names.
    _lock: File,
}

impl Build {
    pub fn cargo(&self, subcommand: &str, rustflags: &str) -> Command {
        let mut cargo = tests::process::cargo();
        // With an explicit target, macros and build scripts are built once for all flags.
        cargo.args([subcommand, "--quiet", "--target", &self.host, "--target-dir"]);
        cargo.arg(directory("build")).current_dir(&self.package).stdin(Stdio::null());
        cargo.env("RUSTFLAGS", format!("--cap-lints=allow {rustflags}"));
        cargo
    }

    /// Returns the path of an output in the shared target directory.
    pub fn output(&self, path: &str) -> PathBuf {
        directory("build").join(&self.host).join(path)
    }

    /// Moves an output out of the shared target directory.
    pub fn take(&self, path: &str, destination: &Path) {
        fs::rename(self.output(path), destination).unwrap();
    }
}

#[test]
fn each_version_is_higher_than_the_one_before() {
    let versions = RELEASES.iter().map(|it| it.version).chain([env!("CARGO_PKG_VERSION")]);
    let numbers = |version: &str| version.split('.').map(|it| it.parse().unwrap()).collect();
    let versions: Vec<Vec<u32>> = versions.map(numbers).collect();
    assert!(versions.is_sorted_by(|a, b| a < b), "raise the version in Cargo.toml: {versions:?}");
}

#[test]
fn each_frozen_program_is_compiled_against_the_working_tree() {
    let users =
        [frozen("main.rs"), frozen("common.rs"), workspace().join("sim/async-example/Cargo.toml")];
    let text = users.map(|path| fs::read_to_string(path).unwrap()).concat();

    for release in RELEASES {
        let files = release.program_files();
        assert!(!files.is_empty(), "{} has no frozen program", release.commit);
        for file in files {
            assert!(text.contains(&file), "no build includes {file}");
        }
    }
}

#[test]
fn manual_and_manifests_name_the_releases_and_the_current_version() {
    let assert_has = |path: &str, text: String| {
        let file = fs::read_to_string(workspace().join(path)).unwrap();
        assert!(file.contains(&text), "{path} lacks `{text}`");
    };
    for Release { commit, version } in RELEASES {
        assert_has("docs/operating/upgrades.md", format!("| {version} | {commit} |"));
    }
    let current = env!("CARGO_PKG_VERSION");
    assert_has("docs/operating/upgrades.md", format!("| {current} |"));
    assert_has("Cargo.toml", format!("path = \"sim/harness\", version = \"{current}\""));
    assert_has("docs/operating/install.md", format!("orrery:{current}"));
    assert_has("deploy/docker/Dockerfile", format!("orrery:{current}"));
    assert_has("deploy/kubernetes/base/kustomization.yaml", format!("newTag: {current}"));
}
