//! The programs that are built from the shared tree, each with every bug behind a switch.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use sim_engine::low_level::text;

use crate::{
    combine::Combined,
    engine::Engine,
    patch::Bug,
    tree::{self, Build, VARIABLE},
};

/// An executable that an engine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Sim,
    Model,
    TraceTests,
    LoomTests,
    UnitTests,
}

impl Program {
    /// Returns the program of an engine.
    pub fn of(engine: Engine) -> Self {
        match engine {
            Engine::Simulation | Engine::Mix | Engine::Servers => Self::Sim,
            Engine::Model => Self::Model,
            Engine::Trace => Self::TraceTests,
            Engine::Loom => Self::LoomTests,
            Engine::Unit => Self::UnitTests,
        }
    }

    /// Returns the name of its cargo target, its build, and cargo's subcommand and arguments.
    fn recipe(self) -> (&'static str, Build, &'static str, &'static str) {
        match self {
            Self::Sim => ("sim", Build::SIMULATION, "build", "-p sim --bin sim"),
            Self::Model => ("model", Build::SIMULATION, "build", "-p model --bin model"),
            Self::TraceTests => ("trace", Build::SIMULATION, "build", "-p model --test trace"),
            Self::LoomTests => {
                let args = "-p kv --no-default-features --test interleavings";
                ("interleavings", Build::LOOM, "build", args)
            }
            Self::UnitTests => ("kv", Build::UNIT, "test", "-p kv --lib --no-run"),
        }
    }
}

/// The shared tree, and the programs that have been built from it.
pub struct Programs {
    root: PathBuf,
    tree: PathBuf,
    numbers: BTreeMap<String, u32>,
    paths: BTreeMap<Program, PathBuf>,
    /// Keeps another run from replacing the programs with those of other bugs.
    _lock: File,
}

impl Programs {
    /// Writes the shared tree of these bugs.
    pub fn new(root: &Path, bugs: &[Bug]) -> Result<Self> {
        let Combined { files, numbers } = Combined::of(root, bugs)?;
        let tree = root.join("target/bugs/tree");
        fs::create_dir_all(&tree).with_context(|| tree.display().to_string())?;
        let lock = File::create(tree.with_file_name("lock"))?;
        if lock.try_lock().is_err() {
            text::print_stderr("waiting for another `cargo sim bugs` to finish");
            lock.lock()?;
        }
        tree::lay(root, &tree, &files)?;
        Ok(Self { root: root.into(), tree, numbers, paths: BTreeMap::new(), _lock: lock })
    }

    /// Checks that the tree compiles.
    pub fn check(&self) -> Result<()> {
        tree::check(&self.root, &self.tree)
    }

    /// Builds programs, and passes the name of each to `progress` first.
    pub fn build(&mut self, programs: BTreeSet<Program>, progress: impl Fn(&str)) -> Result<()> {
        for program in programs {
            let (name, build, subcommand, args) = program.recipe();
            progress(name);
            let mut cargo = build.cargo(&self.root, &self.tree, subcommand);
            cargo.args(args.split(' ')).args(["--quiet", "--message-format=json"]);
            let output = cargo.output().context("cannot run cargo")?;
            let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
            let messages: Vec<Value> = messages.map_while(Result::ok).collect();
            // Patches cause warnings, which would bury the errors.
            let errors = messages.iter().filter(|it| it["message"]["level"] == "error");
            ensure!(
                output.status.success(),
                "the tree with the bugs does not build:\n{}{}",
                errors.filter_map(|it| it["message"]["rendered"].as_str()).collect::<String>(),
                String::from_utf8_lossy(&output.stderr)
            );
            let mut artifacts = messages.iter().filter(|it| it["target"]["name"] == name);
            let path = artifacts.find_map(|artifact| artifact["executable"].as_str());
            self.paths.insert(program, path.context("cargo built no executable")?.into());
        }
        Ok(())
    }

    /// Returns a command that runs a program with one bug enabled, or with none. The program must have been built.
    pub fn command(&self, program: Program, bug: Option<&Bug>) -> Command {
        let number = bug.map_or(0, |bug| self.numbers[&bug.id]);
        let mut command = Command::new(&self.paths[&program]);
        command.env(VARIABLE, number.to_string());
        command
    }
}
