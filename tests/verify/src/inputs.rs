//! The files on which the verdict of a step depends.
//!
//! Most follow from cargo's graph of packages, and [`READS`] has the rest. A file that neither accounts for is an input of
//! every step, so a new kind of file costs time, and never hides a failure.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use crate::packages::{Kind, Package};

/// The manual. Only the tests whose names have `manual_` read it, and the checks of `source` and `project`.
pub const PAGES: [&str; 4] = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs"];

/// Code that reads or includes files outside its own target and its dependencies, each with those files.
const READS: &[(&str, &[&str])] = &[
    ("fuzz/fuzz_targets/raft.rs", &["sim/harness/examples"]),
    ("fuzz/fuzz_targets/ring.rs", &["tests/src/fuzz/ring.rs"]),
    ("kv/examples", &["tests/src/cargo.rs"]),
    ("sim/examples/async/tests/services", &["sim/examples/async/tests"]),
    ("sim/harness/examples/raft.rs", &["sim/harness/tests/raft_bugs/textbook"]),
    ("sim/harness/src", &["sim/harness/examples/async"]),
    ("sim/harness/tests/main.rs", &["sim/harness/examples"]),
    ("sim/store/planted/src", &["tests/src/cargo.rs"]),
    (
        "sim/programs/src",
        &["sim/programs/examples", "docs/orrery-sim/system-calls.md", "fuzz/corpus/readers"],
    ),
    ("sim/programs/tests/main.rs", &["fuzz/corpus/readers"]),
    ("sim/programs/tests/front/omissions.rs", &["docs/orrery-sim/test-file.md"]),
    ("sim/programs/tests/front/races", &["sim/programs/benchmark/races/programs"]),
    (
        "sim/store/tests/all",
        &["deploy/sweep", "fuzz/corpus", "sim/store/bugs", "sim/store/regressions"],
    ),
    ("tests/source/src", &["sim/store/src/invariants/README.md"]),
    ("tests/src/fuzz/session/tests.rs", &["fuzz/corpus/session"]),
    // It builds this example with each program, for the sake of its features.
    ("tests/src/process.rs", &["kv/examples/client.rs"]),
    ("tests/tests/corpora.rs", &["fuzz/corpus"]),
    (
        "tests/tests/operations",
        &["deploy", "docs/orrery-sim/start.md", "pyproject.toml", "sim/programs/examples"],
    ),
    ("tests/tests/real_clients", &["tests/clients"]),
    ("tests/tests/servers", &["README.md", "docs/orrery-sim/servers.md", "sim/programs/benchmark"]),
    ("tests/tests/verification.rs", &["sim/store/regressions"]),
    (
        "tests/tests/walkthrough.rs",
        &["kv/examples", "sim/store/bugs/witnesses", "tests/verify/src"],
    ),
    ("tests/verify/src", &["tests/src/cargo.rs"]),
];

/// A set of files and directories, by their paths from the root.
#[derive(Clone, Default)]
pub struct Inputs(BTreeSet<PathBuf>);

impl Inputs {
    pub fn contains(&self, file: &Path) -> bool {
        // Comparing bytes is several times faster than comparing components.
        let file = file.as_os_str().as_encoded_bytes();
        self.0.iter().any(|path| {
            let rest = file.strip_prefix(path.as_os_str().as_encoded_bytes());
            matches!(rest, Some([] | [b'/', ..]))
        })
    }

    pub fn union(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Adds these paths, and whatever the code in them reads.
    pub fn with(mut self, paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        let mut pending: Vec<PathBuf> = paths.into_iter().map(Into::into).collect();
        while let Some(path) = pending.pop() {
            if !self.0.insert(path.clone()) {
                continue;
            }
            for (reader, files) in READS {
                if Path::new(reader).starts_with(&path) {
                    pending.extend(files.iter().map(PathBuf::from));
                }
            }
        }
        self
    }
}

/// The packages, from which the inputs of their targets follow.
pub struct Graph {
    pub packages: Vec<Package>,
}

impl Graph {
    fn find(&self, name: &str) -> Option<&Package> {
        self.packages.iter().find(|package| package.name == name)
    }

    /// Returns a path dependency whose files are not known, such as a local copy of a published crate.
    pub fn foreign_dependency(&self) -> Option<&String> {
        let mut names =
            self.packages.iter().flat_map(|it| it.dependencies.iter().chain(&it.dev_dependencies));
        names.find(|name| self.find(name).is_none())
    }

    fn libraries(&self, dependencies: &[String]) -> Inputs {
        let ours = dependencies.iter().filter(|name| self.find(name).is_some());
        ours.map(|name| self.library(name)).fold(Inputs::default(), Inputs::union)
    }

    fn package(&self, name: &str) -> &Package {
        let package = self.find(name);
        package.unwrap_or_else(|| panic!("a step names the package {name}, which does not exist"))
    }

    /// Returns the inputs of a package's library and binaries.
    pub fn library(&self, name: &str) -> Inputs {
        let package = self.package(name);
        let own = ["src", "build.rs"].map(|path| package.directory.join(path));
        self.libraries(&package.dependencies).with(own)
    }

    /// Returns the inputs of a package's unit and doc tests.
    pub fn unit_tests(&self, name: &str) -> Inputs {
        self.library(name).union(self.libraries(&self.package(name).dev_dependencies))
    }

    /// Returns the inputs of the test programs of this name.
    pub fn test_program(&self, name: &str) -> Inputs {
        let mut inputs = Inputs::default();
        for package in &self.packages {
            for target in
                package.targets.iter().filter(|it| it.kind == Kind::Test && it.name == name)
            {
                inputs = inputs.union(self.unit_tests(&package.name)).with([&target.sources]);
            }
        }
        inputs
    }

    /// Returns the inputs of every target of a package.
    pub fn all_targets(&self, name: &str) -> Inputs {
        let package = self.package(name);
        let targets = package.targets.iter().map(|target| &target.sources);
        self.unit_tests(name).with(targets).with([package.directory.join("examples")])
    }

    /// Returns the inputs of every target of every package.
    pub fn all_code(&self) -> Inputs {
        let packages = self.packages.iter().map(|package| self.all_targets(&package.name));
        packages.fold(Inputs::default(), Inputs::union)
    }

    /// Returns all paths whose readers are known.
    pub fn known(&self) -> Inputs {
        self.all_code().with(PAGES)
    }
}
