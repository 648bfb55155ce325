//! The packages of the repository's workspaces, as cargo describes them.

#[cfg(test)]
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::workspace::ROOT;

const MAIN_WORKSPACE: &str = "Cargo.toml";
const OTHER_WORKSPACES: [&str; 2] = ["sim/examples/async/Cargo.toml", "fuzz/Cargo.toml"];

pub struct Package {
    pub name: String,
    pub membership: Membership,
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
    #[cfg(test)]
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
    Package {
        name: name(description),
        membership,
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

    Target {
        name: name(description),
        kind,
        is_tested: description["test"] == true,
        #[cfg(test)]
        sources: sources(description),
    }
}

/// Returns the path of a target's sources, from the root of the repository.
#[cfg(test)]
fn sources(description: &Value) -> PathBuf {
    let path = PathBuf::from(description["src_path"].as_str().unwrap()).canonicalize().unwrap();
    let mut sources = path.strip_prefix(&*ROOT).unwrap().to_owned();
    if sources.ends_with("main.rs") || sources.ends_with("lib.rs") {
        sources.pop();
    }
    sources
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn name(description: &Value) -> String {
    description["name"].as_str().unwrap_or_default().into()
}
