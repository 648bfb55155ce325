//! The public Rust API of the working tree: its rustdoc JSON, and its listing in the text files of this directory.

mod listing;
mod signature;

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
};

use tests::process::cargo;

use crate::release::{CRATES, Crate, MADSIM, directory, fixture, names_with_flags, run, workspace};

const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format=json --document-private-items \
    --document-hidden-items --cap-lints=allow";

/// A run of `cargo doc` in the workspace. Its packages and flags are those of a lint step of `cargo verify`, so that it finds
/// most dependencies already checked.
struct Pass {
    build_directory: &'static str,
    arguments: &'static str,
    flags: &'static str,
}

const PASSES: [Pass; 2] = [
    Pass {
        build_directory: "target",
        // Naming an example gives the dependencies their test features.
        arguments: "--workspace --example client",
        flags: "",
    },
    Pass {
        build_directory: "target/sim",
        arguments: "-p sim -p pipes -p model --config target.'cfg(all())'.rustflags=['--cfg','madsim']",
        flags: MADSIM,
    },
];

/// The directory with the working tree's rustdoc JSON, for all features.
pub static CURRENT: LazyLock<PathBuf> = LazyLock::new(|| {
    let current = directory("current");
    let lock = File::create(current.join("lock")).unwrap();
    lock.lock().unwrap();

    for pass in PASSES {
        // A target directory of its own spares the HTML pages, and makes cargo run rustdoc again.
        let target = tempfile::tempdir_in(&current).unwrap();
        let mut cargo = cargo();
        cargo.current_dir(workspace()).stdin(Stdio::null());
        cargo.args(["doc", "--quiet", "--all-features"]).args(pass.arguments.split(' '));
        cargo.arg("--target-dir").arg(target.path());
        cargo.env("CARGO_BUILD_BUILD_DIR", workspace().join(pass.build_directory));

        let crates = names_with_flags(&CRATES, pass.flags);
        document(cargo, pass.flags, &crates, &target.path().join("doc"), &current);
    }
    current
});

/// Returns the path of a crate's rustdoc JSON in a directory.
pub fn json(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.json"))
}

/// Runs a `cargo doc` that writes to `output`, and stores the JSON of these crates in `destination`.
pub fn document(
    mut cargo: Command,
    flags: &str,
    crates: &[&str],
    output: &Path,
    destination: &Path,
) {
    cargo.args(["--no-deps", "--lib"]);
    cargo.env("RUSTDOC", fixture("api/rustdoc.sh"));
    cargo.env("RUSTDOCFLAGS", format!("{RUSTDOC_FLAGS} {flags}"));
    run(&mut cargo);

    for name in crates {
        // Hidden items are part of the promise, but cargo-semver-checks exempts them.
        let file = json(output, name);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("#[doc(hidden)]", "#[doc(inline)]")).unwrap();
        fs::rename(file, json(destination, name)).unwrap();
    }
}

fn lines(text: &str) -> BTreeSet<&str> {
    text.trim_start_matches('\u{feff}').lines().filter(|line| !line.is_empty()).collect()
}

#[test]
#[ignore = "documents the released crates; run by `cargo verify --long`"]
fn public_api_matches_its_listing() {
    let mut stale = Vec::new();
    for Crate { name, .. } in CRATES {
        let json = serde_json::from_slice(&fs::read(json(&CURRENT, name)).unwrap()).unwrap();
        let actual = listing::of(&json);
        let path = fixture(&format!("api/{name}.txt"));
        if env::var_os("RENEW_API").is_some() {
            fs::write(&path, &actual).unwrap();
        }

        let listed = fs::read_to_string(&path).unwrap();
        let [listed, actual] = [&listed, &actual].map(|text| lines(text));
        stale.extend(listed.difference(&actual).map(|line| format!("- {name}::{line}")));
        stale.extend(actual.difference(&listed).map(|line| format!("+ {name}::{line}")));
    }

    assert!(
        stale.is_empty(),
        "the public API has changed; if that is intended, run this test with RENEW_API=1:\n{}",
        stale.join("\n")
    );
}
