//! The packages of the repository's workspaces, as cargo describes them. Paths start at the root of the repository.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::workspace::ROOT;

const MAIN_WORKSPACE: &str = "Cargo.toml";
const OTHER_WORKSPACES: [&str; 2] = ["sim/examples/async/Cargo.toml", "fuzz/Cargo.toml"];

pub struct Package {
    pub name: String,
    pub directory: PathBuf,
    pub membership: Membership,
    /// The packages of this repository that its library needs.
    pub dependencies: Vec<String>,
    /// Those that only its tests and examples need.
    pub dev_dependencies: Vec<String>,
    pub targets: Vec<Target>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Membership {
    /// Plain `cargo test` in the root selects it.
    Default,
    /// `--workspace` in the root selects it.
    Workspace,
    OtherWorkspace,
}

pub struct Target {
    pub name: String,
    pub kind: Kind,
    /// Whether `cargo test` runs it.
    pub is_tested: bool,
    /// Its directory or, if it has none of its own, its file.
    pub sources: PathBuf,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Library,
    Binary,
    Test,
    /// An example, a benchmark or a build script.
    Other,
}

/// Returns the packages of all workspaces.
pub fn read() -> Result<Vec<Package>> {
    let mut packages = Vec::new();
    for manifest in [MAIN_WORKSPACE].into_iter().chain(OTHER_WORKSPACES) {
        let metadata = metadata(manifest)?;
        let default_members = list(&metadata["workspace_default_members"]);
        for description in list(&metadata["packages"]) {
            let membership = if manifest != MAIN_WORKSPACE {
                Membership::OtherWorkspace
            } else if default_members.contains(&description["id"]) {
                Membership::Default
            } else {
                Membership::Workspace
            };
            packages.push(package(description, membership));
        }
    }
    Ok(packages)
}

fn metadata(manifest: &str) -> Result<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path", manifest]);
    let output = cargo.current_dir(&*ROOT).output().context("cannot run cargo")?;

    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo metadata failed: {}", stderr.trim_end());
    serde_json::from_slice(&output.stdout).context("cannot read the output of cargo metadata")
}

fn package(description: &Value, membership: Membership) -> Package {
    let dependencies = |is_dev| {
        let local = list(&description["dependencies"]).iter().filter(|it| it["path"].is_string());
        local.filter(|it| (it["kind"] == "dev") == is_dev).map(name).collect()
    };
    let mut directory = relative(&description["manifest_path"]);
    directory.pop();

    Package {
        name: name(description),
        directory,
        membership,
        dependencies: dependencies(false),
        dev_dependencies: dependencies(true),
        targets: list(&description["targets"]).iter().map(target).collect(),
    }
}

fn target(description: &Value) -> Target {
    let kind = match description["kind"][0].as_str() {
        Some("bin") => Kind::Binary,
        Some("test") => Kind::Test,
        Some("example" | "bench" | "custom-build") => Kind::Other,
        _ => Kind::Library,
    };
    let mut sources = relative(&description["src_path"]);
    if sources.ends_with("main.rs") || sources.ends_with("lib.rs") {
        sources.pop();
    }

    Target { name: name(description), kind, is_tested: description["test"] == true, sources }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn name(description: &Value) -> String {
    description["name"].as_str().unwrap_or_default().into()
}

fn relative(path: &Value) -> PathBuf {
    let path = Path::new(path.as_str().unwrap_or_default());
    let path = path.canonicalize().unwrap_or_else(|_| path.into());
    path.strip_prefix(&*ROOT).unwrap_or(&path).into()
}
