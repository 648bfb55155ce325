//! The public Rust API: its listing, its comparison with each release by cargo-semver-checks, and the frozen programs.

mod listing;
mod signature;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
};

use tests::process::cargo;

use crate::release::{RELEASES, Tree, fixture, run, rustc, workspace};

const TOOL: &str = "cargo-semver-checks";
/// Each version reads the rustdoc output of a few Rust versions only, so a new toolchain may need a newer one.
const TOOL_VERSION: &str = "0.51.0";
const CHECK: &str = "API comparison";

const MADSIM: &str = "--cfg madsim";
/// The crates, by the compiler flags that their users pass.
const CRATES: [(&str, [&str; 2]); 2] = [("", ["kv", "harness"]), (MADSIM, ["sim", "model"])];
const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format=json --document-private-items \
    --document-hidden-items --cap-lints=allow";

/// The directory with the working tree's rustdoc JSON.
static CURRENT: LazyLock<PathBuf> = LazyLock::new(|| {
    let tree = Tree::current();
    document(&tree, &tree.directory());
    tree.directory()
});

fn crates() -> impl Iterator<Item = &'static str> {
    CRATES.into_iter().flat_map(|(_, names)| names)
}

fn json(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.json"))
}

/// Writes the rustdoc JSON of a tree's crates to a directory.
fn document(tree: &Tree, directory: &Path) {
    let build = tree.build();
    fs::create_dir_all(directory).unwrap();
    // An interrupted run may have left another tree's output.
    let _ = fs::remove_dir_all(build.output("doc"));
    for (flags, names) in CRATES {
        run(build
            .cargo("doc", flags)
            .args(["--no-deps", "--lib"])
            .args(names.map(|name| format!("--package={name}")))
            .env("RUSTDOCFLAGS", format!("{RUSTDOC_FLAGS} {flags}")));
        for name in names {
            let output = format!("doc/{name}.json");
            // Hidden items are part of the promise, but the tool exempts them.
            let text = fs::read_to_string(build.output(&output)).unwrap();
            fs::write(build.output(&output), text.replace("#[doc(hidden)]", "#[doc(inline)]"))
                .unwrap();
            build.take(&output, &json(directory, name));
        }
    }
}

/// Returns the directory with a release's rustdoc JSON, which only a new toolchain changes.
fn baseline(tree: &Tree) -> PathBuf {
    let toolchain = rustc("--version").replace(' ', "-").replace(['(', ')'], "");
    let directory = tree.directory().join(toolchain);
    if !crates().all(|name| json(&directory, name).exists()) {
        document(tree, &directory);
    }
    directory
}

/// Returns whether a program is the tool, in [`TOOL_VERSION`] or later.
fn is_suitable(program: &Path) -> bool {
    let numbers =
        |text: &str| -> Vec<u32> { text.split([' ', '.', '\n']).flat_map(str::parse).collect() };
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|it| numbers(&String::from_utf8_lossy(&it.stdout)) >= numbers(TOOL_VERSION))
}

/// Finds the tool on the PATH, or installs it into `target/tools`. If that fails, reports the check as skipped.
fn tool() -> Option<PathBuf> {
    let root = workspace().join("target/tools");
    let tool = root.join("bin").join(TOOL);
    if let Some(found) = [Path::new(TOOL), &tool].into_iter().find(|it| is_suitable(it)) {
        return Some(found.into());
    }
    let install = cargo()
        .args(["install", TOOL, "--version", TOOL_VERSION, "--locked", "--quiet", "--force"])
        // The tool's own manifest optimizes its 400 dependencies, which takes far longer than it saves here.
        .args(["--debug", "--config", "profile.dev.package.\"*\".opt-level=0"])
        .args(["--config", "profile.dev.debug=false", "--root"])
        .arg(&root)
        .output()
        .expect("cargo runs");
    if !install.status.success() {
        let log = String::from_utf8_lossy(&install.stderr);
        let cause =
            log.lines().find(|line| line.starts_with("error")).unwrap_or("no error message");
        println!("SKIPPED: {CHECK}: cannot install {TOOL} {TOOL_VERSION}: {cause}");
        return None;
    }
    Some(tool)
}

#[test]
#[ignore = "installs cargo-semver-checks; run by `cargo verify --long`"]
fn public_api_has_no_breaking_change_since_any_release() {
    let mut broken = Vec::new();
    for release in RELEASES {
        let Some(tree) = release.tree(CHECK) else { continue };
        let Some(tool) = tool() else { break };
        let baseline = baseline(&tree);
        for name in crates() {
            // Version numbers do not decide: a 0.x release may break anything, and the tool would then run no check.
            let status = Command::new(&tool)
                .args(["semver-checks", "--release-type", "minor", "--baseline-rustdoc"])
                .arg(json(&baseline, name))
                .arg("--current-rustdoc")
                .arg(json(&CURRENT, name))
                .stdin(Stdio::null())
                .status();
            if status.expect("the tool runs").success() {
                println!("{name} is compatible with {}", release.commit);
            } else {
                broken.push(format!("{name} since {}", release.commit));
            }
        }
    }
    assert!(broken.is_empty(), "{TOOL} rejects the changes to {broken:?}: see above");
}

#[test]
#[ignore = "documents four crates; run by `cargo verify --long`"]
fn public_api_matches_its_listing() {
    let mut stale = Vec::new();
    for name in crates() {
        let json = serde_json::from_slice(&fs::read(json(&CURRENT, name)).unwrap()).unwrap();
        let (actual, path) = (listing::of(&json), fixture(&format!("semver/{name}.txt")));
        if env::var_os("RENEW_API").is_some() {
            fs::write(&path, &actual).unwrap();
        }
        let listed = fs::read_to_string(&path).unwrap();
        let [listed, actual]: [BTreeSet<&str>; 2] = [&listed, &actual].map(|text| {
            text.trim_start_matches('\u{feff}').lines().filter(|line| !line.is_empty()).collect()
        });
        stale.extend(listed.difference(&actual).map(|line| format!("- {name}::{line}")));
        stale.extend(actual.difference(&listed).map(|line| format!("+ {name}::{line}")));
    }
    assert!(
        stale.is_empty(),
        "the public API has changed; if that is intended, run this test with RENEW_API=1:\n{}",
        stale.join("\n")
    );
}

/// The ordinary tests run the same programs, without the parts that need `sim` and `model`.
#[test]
#[ignore = "type-checks the releases; run by `cargo verify --long`"]
fn frozen_programs_compile_against_their_release_and_the_working_tree() {
    for release in RELEASES {
        for tree in release.tree("frozen program").into_iter().chain([Tree::current()]) {
            let build = tree.build();
            run(build.cargo("check", MADSIM).arg(format!("--test=program-{}", release.commit)));
        }
    }
}
