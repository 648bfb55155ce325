//! The releases, and their builds from the git history in `target/releases`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A released commit. Its data sample and its frozen program are in the directory of that name.
#[derive(Clone, Copy)]
pub struct Release {
    pub commit: &'static str,
    /// Its version in the manual.
    version: &'static str,
}

pub const V0_1_0: Release = Release { commit: "4475b2b", version: "0.1.0" };
pub const V0_1_1: Release = Release { commit: "97f7b88", version: "0.1.1" };
pub const RELEASES: [Release; 2] = [V0_1_0, V0_1_1];

pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns the path of a file in this test's directory.
pub fn fixture(path: &str) -> PathBuf {
    workspace().join("tests/tests/compatibility").join(path)
}

fn directory(name: &str) -> PathBuf {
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
    /// Exports the sources if needed. If git lacks the commit, reports `check` as skipped and returns `None`.
    pub fn tree(self, check: &str) -> Option<Tree> {
        let commit = self.commit;
        let tree = Tree { name: commit, sources: directory(commit).join("sources") };
        if tree.sources.is_dir() {
            return Some(tree);
        }
        let lookup = git().args(["cat-file", "-e", &format!("{commit}^{{commit}}")]).output();
        if !lookup.is_ok_and(|lookup| lookup.status.success()) {
            println!(
                "SKIPPED: {check}: git cannot find commit {commit}; use a full clone, or run `git fetch --unshallow`"
            );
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
        let (binary, build) = (tree.directory().join("orrery"), tree.build());
        if !binary.exists() {
            run(build.cargo("build", "").args(["--package", "kv", "--bin", "orrery"]));
            build.take("debug/orrery", &binary);
        }
        Some(binary)
    }
}

/// The sources of a release, or the working tree.
pub struct Tree {
    name: &'static str,
    sources: PathBuf,
}

impl Tree {
    pub fn current() -> Self {
        Self { name: "current", sources: workspace().into() }
    }

    /// Returns the directory for the products of its builds.
    pub fn directory(&self) -> PathBuf {
        directory(self.name)
    }

    /// Waits for the builds of other trees, and prepares one of this tree.
    pub fn build(&self) -> Build {
        let lock = File::create(directory("build").join("lock")).unwrap();
        lock.lock().unwrap();
        let package = directory(&format!("{}/user", self.name));
        fs::write(package.join("Cargo.toml"), self.user_manifest()).unwrap();
        fs::copy(self.sources.join("Cargo.lock"), package.join("Cargo.lock")).unwrap();
        Build { package, host: rustc("--print=host-tuple"), _lock: lock }
    }

    fn user_manifest(&self) -> String {
        let [kv, harness, sim, model] =
            ["kv", "sim/harness", "sim", "model"].map(|path| self.sources.join(path));
        let name = self.name;
        let features: &[&str] = if name == V0_1_0.commit { &[] } else { &["model"] };
        let programs = RELEASES.map(|Release { commit, .. }| {
            let path = fixture(commit).join("program.rs");
            format!(r#"{{ name = "program-{commit}", path = {path:?} }}"#)
        });
        let programs = programs.join(", ");
        format!(
            r#"package = {{ name = "user-of-{name}", edition = "2024" }}
            workspace = {{}}
            test = [{programs}]
            profile.dev = {{ debug = false, incremental = false }}
            [dependencies]
            kv.path = {kv:?}
            harness = {{ path = {harness:?}, features = {features:?} }}
            [target.'cfg(madsim)'.dependencies]
            sim.path = {sim:?}
            model.path = {model:?}
            "#
        )
    }
}

/// A generated package that depends on a tree as a user's would, with the frozen programs as its tests.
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
        // Only rustdoc's JSON needs this, but build scripts watch it.
        cargo.env("RUSTC_BOOTSTRAP", "1");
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
    assert_has("docs/operating/install.md", format!("orrery:{current}"));
    assert_has("deploy/docker/Dockerfile", format!("orrery:{current}"));
    assert_has("deploy/kubernetes/base/kustomization.yaml", format!("newTag: {current}"));
}
