//! The tools that check the page: Chromium from the system, and npm packages installed under `target/`.

use std::{
    env, fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

/// Reports a skipped test. Writes to stderr directly, because the test runner captures the output of passing tests.
fn skip(reason: &str) {
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
}

/// Returns the browser that `CHROMIUM` names, or else one on the `PATH`.
pub(crate) fn chromium() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let mut files = env::split_paths(&path).flat_map(|dir| names.map(|name| dir.join(name)));
    let found = env::var_os("CHROMIUM").map(PathBuf::from).or(files.find(|file| file.is_file()));
    if found.is_none() {
        skip("the report's browser test needs chromium on the PATH, or its path in CHROMIUM");
    }
    found
}

/// Returns a directory with the packages, the test's scripts, and the page's scripts in `page/`.
pub(crate) fn installed() -> Option<&'static Path> {
    static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("timeline");
        // A script that was renamed must not linger.
        let _ = fs::remove_dir_all(directory.join("page"));
        copy_scripts("tests/timeline", &directory);
        copy_scripts("../engine/src/story/timeline", &directory.join("page"));
        let report =
            |error: &String| skip(&format!("npm cannot install the report's tools: {error}"));
        install(&directory).inspect_err(report).ok().map(|()| directory)
    });
    DIRECTORY.as_deref()
}

fn copy_scripts(from: &str, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(from)).expect("sources") {
        let file = file.expect("a file").path();
        if file.extension().is_some_and(|extension| extension == "js" || extension == "json") {
            fs::copy(&file, to.join(file.file_name().expect("a name"))).expect("a copy");
        }
    }
}

/// Installs the packages, unless their list is unchanged since the last install.
fn install(directory: &Path) -> Result<(), String> {
    let stamp = directory.join("installed");
    let wanted = include_str!("package.json");
    if fs::read_to_string(&stamp).is_ok_and(|stamped| stamped == wanted) {
        return Ok(());
    }

    let mut npm = Command::new("npm");
    npm.args(["install", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(directory);
    let output = npm.output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(error.lines().next().unwrap_or("no error message").to_string());
    }

    fs::write(stamp, wanted).map_err(|error| error.to_string())
}

/// Runs a script with Node.js, and panics with its output if it fails.
pub(crate) fn node(directory: &Path, args: &[&str]) {
    let output = Command::new("node").args(args).current_dir(directory).output().expect("node");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
    assert!(output.status.success(), "{} failed:\n{stdout}{stderr}", args[0]);
}
