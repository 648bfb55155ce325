//! The inputs of the steps against what the code reads, and the steps against the tests that exist.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

use super::*;
use crate::{
    cargo::cargo,
    packages::{self, Kind, Membership, Package, Target},
    workspace::ROOT,
};

/// Files that name paths on behalf of some of their tests or callers, each with the step that runs those.
const READ_IN_STEP: &[(&str, &str)] = &[
    ("tests/source", "source"),
    ("tests/src/simulation.rs", "unmodified"),
    ("tests/tests/servers", "unmodified"),
    ("tests/tests/project", "test-project"),
    ("tests/tests/real_clients/lint.rs", "scripts"),
    ("tests/tests/real_clients/page.rs", "clients"),
    ("tests/tests/operations/packaging/lints.rs", "scripts"),
];

/// Tools whose paths are for their users. The steps that run them on the repository state their own inputs.
const NOT_READ: &[&str] = &["sim/store/planted/src", "tests/verify"];

fn graph() -> Graph {
    Graph { packages: packages::read().unwrap() }
}

/// Returns the Rust files under a path, each with its text.
fn rust_files(path: &Path) -> Vec<(PathBuf, String)> {
    let files = WalkDir::new(ROOT.join(path)).into_iter().map(|entry| entry.unwrap().into_path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    files
        .map(|file| (file.strip_prefix(&*ROOT).unwrap().into(), fs::read_to_string(&file).unwrap()))
        .collect()
}

/// Returns the path of the repository that a string names, if any.
fn resolve(literal: &str, file: &Path, package: &Package) -> Option<PathBuf> {
    let literal = literal.trim_start_matches("{}").trim_start_matches('/');
    if !literal.contains('/') && !literal.ends_with(".md") {
        return None;
    }

    let bases = [file.parent()?, &package.directory, Path::new("")];
    let path = bases.iter().find_map(|base| ROOT.join(base).join(literal).canonicalize().ok())?;
    Some(path.strip_prefix(&*ROOT).ok()?.into())
}

/// Returns the paths that a file names in strings, outside the tests of the manual.
fn named_paths(file: &Path, text: &str, package: &Package) -> Vec<PathBuf> {
    let functions = text.split("fn ").filter(|function| !function.starts_with(MANUAL_TESTS));
    let literals =
        functions.flat_map(|code| code.split('"')).filter(|it| !it.contains([' ', '\n']));
    literals.filter_map(|literal| resolve(literal, file, package)).collect()
}

#[test]
fn every_path_that_the_code_names_is_an_input_of_its_step() {
    let graph = graph();
    let steps = all(&graph);
    let known = graph.known();

    let mut missing = Vec::new();
    for package in &graph.packages {
        for target in &package.targets {
            let own = match target.kind {
                Kind::Library | Kind::Binary => {
                    graph.unit_tests(&package.name).with([&target.sources])
                }
                Kind::Test => graph.test_program(&target.name),
                Kind::Other => graph.all_targets(&package.name),
            };

            for (file, text) in rust_files(&target.sources) {
                if NOT_READ.iter().any(|path| file.starts_with(path)) {
                    continue;
                }
                let inputs = match READ_IN_STEP.iter().find(|(path, _)| file.starts_with(path)) {
                    Some((_, name)) => {
                        &steps.iter().find(|step| step.name == *name).unwrap().inputs
                    }
                    None => &own,
                };

                // A path that is not known is an input of every step.
                let mut paths = named_paths(&file, &text, package);
                paths.retain(|path| known.contains(path) && !inputs.contains(path));
                missing.extend(paths.iter().map(|path| format!("{file:?} names {path:?}")));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "add these to READS in inputs.rs, or begin the name of a test that reads a page with `{MANUAL_TESTS}`:\n{}",
        missing.join("\n")
    );
}

#[test]
fn steps_have_distinct_names() {
    let steps = all(&graph());
    for step in &steps {
        assert_eq!(steps.iter().filter(|it| it.name == step.name).count(), 1, "{}", step.name);
    }
}

#[test]
fn every_package_with_tests_has_a_step() {
    for package in graph().packages {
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
    let graph = graph();
    let commands = Vec::from_iter(all(&graph).into_iter().flat_map(|step| step.commands));

    for target in graph.packages.iter().flat_map(|package| &package.targets) {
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
