//! The version and the commit that the program reports.

#[allow(dead_code, clippy::print_stdout, reason = "only cargo runs its `main`")]
#[path = "../../../kv/build.rs"]
mod build_script;

use std::{fs, path::PathBuf};

use tempfile::TempDir;
use tests::{cluster::Cluster, process::orrery};

/// Cargo's variables in a release build of the server.
const PRODUCTION: [(&str, &str); 2] = [("PROFILE", "release"), ("CARGO_FEATURE_SERVER", "1")];

/// A git repository with one package.
struct Repository {
    _root: TempDir,
    package: PathBuf,
}

impl Repository {
    fn with_package_at(path: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        build_script::git(root.path(), &["init"]).expect("git runs");
        let package = root.path().join(path);
        fs::create_dir_all(package.join("src")).unwrap();
        Self { _root: root, package }
    }

    fn edit(&self, source: &str) {
        fs::write(self.package.join("src/lib.rs"), source).unwrap();
    }

    fn commit(&self, source: &str) -> String {
        let git = |line: &str| {
            build_script::git(&self.package, &line.split(' ').collect::<Vec<_>>()).expect(line)
        };
        self.edit(source);
        git("add .");
        git("-c user.name=test -c user.email=test@orrery.invalid commit --no-gpg-sign -nm edit");
        git("rev-parse --short HEAD")
    }

    fn instructions(&self, ancestor: &str, variables: &[(&str, &str)]) -> Vec<String> {
        let variable = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_string());
        build_script::instructions(&self.package, ancestor, variable)
    }
}

#[test]
fn version_is_the_second_word() {
    let (code, out, _) = orrery(&["--version"]);
    let words: Vec<_> = out.split_whitespace().take(2).collect();
    assert_eq!((code, words), (Some(0), vec!["orrery", env!("CARGO_PKG_VERSION")]));
}

#[test]
fn command_docs_keep_the_version_that_added_a_command() {
    let cluster = Cluster::start(1, &[]);
    cluster.session(0).expect(&[("COMMAND DOCS consistency", "…since, 0.1.0,…")]);
}

#[test]
fn release_build_follows_the_commit_and_marks_modified_sources() {
    let repository = Repository::with_package_at("kv");
    let [first, second] = ["first", "second"].map(|source| repository.commit(source));
    let assert_has = |end: &str| {
        let instructions = repository.instructions(&first, &PRODUCTION);
        assert!(instructions.iter().any(|line| line.ends_with(end)), "{end}: {instructions:?}");
    };
    for watched in ["=src", ".git/HEAD", ".git/refs/heads"] {
        assert_has(watched);
    }
    assert_has(&format!("KV_BUILD_COMMIT={second}"));
    repository.edit("third");
    assert_has(&format!("KV_BUILD_COMMIT={second}-modified"));
}

#[test]
fn other_builds_neither_get_nor_watch_the_commit() {
    let repository = Repository::with_package_at("kv");
    let commit = repository.commit("first");
    for variable in [("PROFILE", "debug"), ("CARGO_CFG_MADSIM", ""), ("CARGO_CFG_LOOM", "")] {
        let variables = [&[variable][..], &PRODUCTION].concat();
        assert_eq!(repository.instructions(&commit, &variables), [""; 0], "{variable:?}");
    }
}

#[test]
fn copy_of_the_sources_never_gets_the_commit_of_the_repository_around_it() {
    let nested = Repository::with_package_at("vendor/orrery/kv");
    let commit = nested.commit("first");
    assert_eq!(nested.instructions(&commit, &PRODUCTION), [""; 0]);
    let unrelated = Repository::with_package_at("kv");
    unrelated.commit("other");
    assert_eq!(unrelated.instructions(&commit, &PRODUCTION), [""; 0]);
}
