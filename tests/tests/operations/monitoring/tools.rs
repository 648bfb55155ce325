//! Third-party programs: those on the `PATH`, and Debian and npm packages installed under `target/`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};
use tests::skip;

/// Unpacks Debian's packages without privileges. Only newer releases have promtool in a package of its own.
const UNPACK: &str = r#"mkdir -p lists/partial cache &&
    apt="apt-get -qq -o Dir::State::Lists=$PWD/lists -o Dir::Cache=$PWD/cache -o APT::Sandbox::User=$(id -un)" &&
    $apt update && { $apt download promtool || true; } && $apt download prometheus prometheus-redis-exporter &&
    for package in *.deb; do dpkg-deb -x "$package" . || exit; done && rm -r lists cache *.deb"#;

/// Returns a path relative to the repository's root.
pub(crate) fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Runs an installer in a directory, unless it has already succeeded there for the same `wanted`.
fn install(directory: PathBuf, wanted: &str, installer: &str) -> Result<PathBuf, String> {
    let stamp = directory.join("installed");
    if fs::read_to_string(&stamp).is_ok_and(|stamped| stamped == wanted) {
        return Ok(directory);
    }
    fs::create_dir_all(&directory).expect("a directory");
    let output = Command::new("sh").args(["-c", installer]).current_dir(&directory).output();
    let output = output.expect("a shell");
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(error.trim().lines().last().unwrap_or("no error message").to_string());
    }
    fs::write(stamp, wanted).expect("a stamp file");
    Ok(directory)
}

/// Returns a command for `prometheus`, `promtool` or `prometheus-redis-exporter`.
pub(crate) fn program(name: &str) -> Option<Command> {
    static UNPACKED: LazyLock<Result<PathBuf, String>> = LazyLock::new(|| {
        install(Path::new(env!("CARGO_TARGET_TMPDIR")).join("prometheus"), UNPACK, UNPACK)
    });
    let unpacked = || {
        let report = |error: &&String| skip(&format!("{name} is not on the PATH; apt: {error}"));
        Some(UNPACKED.as_ref().inspect_err(report).ok()?.join("usr/bin").join(name))
    };
    on_path(name).or_else(unpacked).map(Command::new)
}

/// Returns the browser that `CHROMIUM` names, or else one on the `PATH`.
pub(crate) fn chromium() -> Option<PathBuf> {
    let installed =
        || ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(on_path);
    let found = env::var_os("CHROMIUM").map(PathBuf::from).or_else(installed);
    if found.is_none() {
        skip("the status page's tests need chromium on the PATH, or its path in CHROMIUM");
    }
    found
}

/// Returns a command that runs a script with Node.js, in a directory with the npm packages, the test's scripts, and the
/// status page in `page/`.
pub(crate) fn script(name: &str) -> Option<Command> {
    static INSTALLED: LazyLock<Result<PathBuf, String>> = LazyLock::new(|| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("status-page");
        copy_files("tests/tests/operations/monitoring/browser", &directory);
        copy_files("kv/src/server/http/page", &directory.join("page"));
        let npm = "npm install --no-audit --no-fund --ignore-scripts";
        install(directory, include_str!("browser/package.json"), npm)
    });
    let report = |error: &&String| skip(&format!("npm cannot install what {name} needs: {error}"));
    let mut node = Command::new("node");
    node.arg(name).current_dir(INSTALLED.as_ref().inspect_err(report).ok()?);
    Some(node)
}

fn copy_files(from: &str, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for file in fs::read_dir(source(from)).expect("sources") {
        let file = file.expect("a file");
        fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
    }
}

/// Runs a command, and panics with its output if it fails.
pub(crate) fn succeeds(command: &mut Command) {
    let output = command.output().expect("the program starts");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
}
