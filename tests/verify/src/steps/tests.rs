//! The inputs of the steps against what the code reads.

use std::{
    fs,
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

use super::*;
use crate::{packages, workspace::ROOT};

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
const NOT_READ: &[&str] = &["sim/planted/src", "tests/verify"];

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
fn steps_have_distinct_names_and_each_sample_is_replaced_in_ci() {
    let steps = all(&graph());
    for step in &steps {
        assert_eq!(steps.iter().filter(|it| it.name == step.name).count(), 1, "{}", step.name);
        for name in step.sample_of {
            let tier = steps.iter().find(|it| it.name == *name).map(|it| it.tier);
            assert!(tier == Some(Tier::All), "{} is a sample of {name}", step.name);
        }
    }
}
