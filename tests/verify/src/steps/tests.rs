//! The steps against the tests that exist.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

use super::*;
use crate::{
    cargo::cargo,
    packages::{self, Kind, Membership, Target},
    workspace::ROOT,
};

/// Returns the Rust files under a path, each with its text.
fn rust_files(path: &Path) -> Vec<(PathBuf, String)> {
    let files = WalkDir::new(ROOT.join(path)).into_iter().map(|entry| entry.unwrap().into_path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    files
        .map(|file| (file.strip_prefix(&*ROOT).unwrap().into(), fs::read_to_string(&file).unwrap()))
        .collect()
}

#[test]
fn steps_have_distinct_names() {
    let steps = all(&packages::read().unwrap());
    for step in &steps {
        assert_eq!(steps.iter().filter(|it| it.name == step.name).count(), 1, "{}", step.name);
    }
}

#[test]
fn every_package_with_tests_has_a_step() {
    for package in packages::read().unwrap() {
        let files = package.targets.iter().flat_map(|target| rust_files(&target.sources));
        let has_tests = files.into_iter().any(|(_, text)| text.contains("#[test]"));
        let has_step =
            package.membership != Membership::OtherWorkspace || package.name == "async-example";
        assert!(has_step || !has_tests, "add {} to the main workspace", package.name);
    }
}

/// Returns each crate that these arguments of `cargo tree` select, with its features.
fn crates_with_features(args: &str) -> BTreeSet<String> {
    let mut tree = cargo();
    tree.args(["tree", "--prefix=none", "--format={p} {f}"]).args(args.split_whitespace());
    let output = tree.current_dir(&*ROOT).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| line.trim_end_matches(" (*)").into()).collect()
}

/// Otherwise `--all` would build the crate again, and all that depends on it.
#[test]
fn other_members_add_no_feature_to_a_crate_of_plain_cargo_test() {
    // A macro's copy of a crate could hide a change in the target's copy, so the second pass leaves macros out.
    for edges in ["--edges=normal,build,dev", "--edges=normal,dev,no-proc-macro"] {
        let with_others = crates_with_features(&format!("{edges} {WORKSPACE}"));
        let rebuilt = &crates_with_features(edges) - &with_others;
        assert!(
            rebuilt.is_empty(),
            "enable the missing features in a dev-dependency: {rebuilt:#?}"
        );
    }
}

/// Returns whether a command selects an ignored test of a program. It does not consider the command's package.
fn selects_ignored(command: &str, program: &Target, test: &str) -> bool {
    let Some((targets, options)) = command.split_once(" -- ") else { return false };
    let has_program = if targets.contains("--lib") {
        program.kind == Kind::Library
    } else {
        let names = |name: &str| targets.contains(&format!("--test {name}"));
        !targets.contains("--test ") || names(&program.name) || names("*")
    };

    let mut parts = options.split(" --skip ");
    let filters =
        Vec::from_iter(parts.next().unwrap().split(' ').filter(|it| !it.starts_with("--")));
    let matches = filters.is_empty() || filters.iter().any(|filter| test.contains(filter));
    has_program && options.contains("ignored") && matches && !parts.any(|skip| test.contains(skip))
}

#[test]
fn every_ignored_test_has_a_step() {
    // They write a file or print a measurement on request, and check nothing.
    let tools = ["benchmark_hooks", "current_build_writes_a_sample", "renew_cluster_corpus"];
    let packages = packages::read().unwrap();
    let commands = Vec::from_iter(all(&packages).into_iter().flat_map(|step| step.commands));

    for target in packages.iter().flat_map(|package| &package.targets) {
        for (file, text) in rust_files(&target.sources) {
            let module = file.with_extension("").to_string_lossy().replace('/', "::");
            let mut lines = text.lines().map(str::trim);
            while lines.any(|line| line.starts_with("#[ignore")) {
                let name =
                    lines.find_map(|line| line.strip_prefix("fn ")?.split('(').next()).unwrap();
                let test = format!("{module}::{name}");
                let has_step =
                    commands.iter().any(|command| selects_ignored(command, target, &test));
                assert!(has_step || tools.contains(&name), "no step runs {test}");
            }
        }
    }
}
