//! A cluster's file for `orrery-sim`, with the programs that it needs.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    documents::root,
    install::{conda, find_or_install},
    process::{binary, build},
};

const EXAMPLES: &str = "sim/programs/examples";
const RELEASES: &str = "sim/programs/examples/releases";
const BENCHMARK: &str = "sim/programs/benchmark";
const CLUSTERS: &str = "tests/tests/servers/clusters";

/// The exit code of the benchmark's `install.py` for a package that this machine cannot install.
const EXIT_UNAVAILABLE: i32 = 3;

const APPLICATION_PACKAGES: &str = "antithesis==0.4.0 Flask==3.1.3 gunicorn==27.0.1 psycopg2-binary==2.9.13 redis==8.2.1 rq==3.1.0";

const STACK_PACKAGES: &str = "pika==1.5.2 pymongo==4.20.3 PyMySQL==1.2.4";

/// The variable names another build, such as an optimized one, which about halves the time of the long tests.
static SIMULATOR: LazyLock<PathBuf> = LazyLock::new(|| {
    env::var_os("ORRERY_SIM_BIN").map_or_else(|| build("orrery-sim"), PathBuf::from)
});

/// Returns the path of `orrery-sim`, which cargo builds on first use.
pub fn simulator() -> &'static Path {
    &SIMULATOR
}

/// Returns the variable in which `.cargo/config.toml` sets the date of our tests, for a command whose environment is cleared.
pub fn pinned_date() -> Option<(&'static str, String)> {
    let name = "ORRERY_SIM_DATE";
    Some((name, env::var(name).ok()?))
}

/// Returns a program, which is installed if it is missing. If that fails, reports the test as skipped.
fn installed(program: &str) -> Option<PathBuf> {
    let install = match program {
        "orrery" => return Some(binary().canonicalize().unwrap()),
        "mini-redis-server" => "cargo install --quiet --debug --root \"$0\" mini-redis@0.4.1".into(),
        "redis-py" => "python3 -m venv \"$0\" && \"$0/bin/pip\" install --quiet redis==5.2.1 && ln -s python3 \"$0/bin/redis-py\"".into(),
        "application-python" => format!("/usr/bin/python3 -m venv \"$0\" && \"$0/bin/pip\" install --quiet {APPLICATION_PACKAGES} && ln -s python3 \"$0/bin/{program}\""),
        "stack-python" => format!("/usr/bin/python3 -m venv \"$0\" && \"$0/bin/pip\" install --quiet {STACK_PACKAGES} && ln -s python3 \"$0/bin/{program}\""),
        "dotnet" => conda("dotnet-sdk=10 dotnet-aspnetcore=10") + " && ln -s ../lib/dotnet/dotnet \"$0/bin\"",
        "haproxy" => "echo 'conda-forge has none, so install the package of your system' >&2; false".into(),
        "mongod" => conda("mongodb"),
        "mysqld" => conda("mysql-server=8"),
        // Its script takes the first Erlang on the node's PATH, which would be the host's.
        "stack-rabbitmq" => conda("rabbitmq-server=4") + r#" && printf '#!/bin/sh\nPATH="%s/bin:$PATH" exec rabbitmq-server\n' "$0" > "$0/bin/stack-rabbitmq" && chmod +x "$0/bin/stack-rabbitmq""#,
        "initdb" => conda("postgresql=15"),
        "node" => conda("nodejs"),
        "redis-sentinel" => conda("redis-server"),
        package => conda(package),
    };
    find_or_install(program, &install)
}

/// Returns whether programs can be simulated here. If not, reports the test as skipped.
pub fn is_supported() -> bool {
    let is_supported = cfg!(all(target_os = "linux", target_arch = "x86_64"));
    if !is_supported {
        crate::skip("unmodified programs run only on Linux for x86-64");
    }
    is_supported
}

fn benchmark_script(name: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg(root().join(BENCHMARK).join(name));
    command
}

/// Searches a case of the benchmark until a seed fails, and returns the runner's record of that search. Returns `None`
/// if the case cannot be installed or run here.
pub fn search_benchmark(case: &str, max_seeds: u32) -> Option<Value> {
    if !is_supported() {
        return None;
    }

    let mut command = benchmark_script("run.py");
    command.args([case, "--json", "--no-story", "--seeds", &max_seeds.to_string()]);
    let output = command.arg("--simulator").arg(&*SIMULATOR).output().expect("python3 runs");
    let Ok([result]) = serde_json::from_slice::<[Value; 1]>(&output.stdout) else {
        panic!("the benchmark has no result: {}", String::from_utf8_lossy(&output.stderr));
    };

    if let Some(cause) = result["skipped"].as_str() {
        crate::skip(&format!("cannot install {case}: {cause}"));
        return None;
    }
    Some(result["starts"][0].clone())
}

/// A copy of the file of a cluster, and the directories of its programs.
pub struct Simulation {
    directory: TempDir,
    path: Vec<PathBuf>,
}

impl Simulation {
    /// Copies an example or one of this test's clusters. Returns `None` if a program is missing or cannot run here.
    pub fn new(name: &str, programs: &[&str]) -> Option<Self> {
        if !is_supported() {
            return None;
        }
        let programs =
            programs.iter().map(|program| installed(program)).collect::<Option<Vec<_>>>()?;
        let path: Vec<_> =
            programs.iter().filter_map(|program| Some(program.parent()?.to_owned())).collect();

        let own = root().join(EXAMPLES).join(name);
        let sources = if own.is_dir() {
            vec![own]
        } else {
            vec![root().join(EXAMPLES), root().join(CLUSTERS)]
        };
        Some(Self::copy(name, &sources, path))
    }

    /// Copies the test of a published release, and installs these packages of the benchmark's `cases.toml`. Returns
    /// `None` if they cannot be installed or run here.
    pub fn release(name: &str, packages: &[&str]) -> Option<Self> {
        if !is_supported() {
            return None;
        }

        let output = benchmark_script("install.py").args(packages).output().expect("python3 runs");
        let log = String::from_utf8_lossy(&output.stderr);
        if output.status.code() == Some(EXIT_UNAVAILABLE) {
            crate::skip(&format!("cannot install {}: {}", packages.join(" and "), log.trim()));
            return None;
        }
        assert!(output.status.success(), "{log}");

        let path = env::split_paths(String::from_utf8_lossy(&output.stdout).trim_end()).collect();
        Some(Self::copy(name, &[root().join(RELEASES)], path))
    }

    /// Copies the files of some directories, among which `NAME.toml` is the test.
    fn copy(name: &str, sources: &[PathBuf], mut path: Vec<PathBuf>) -> Self {
        // A version manager's `python3` is a script that would run in each start of a node.
        path.push("/usr/bin".into());
        path.extend(env::split_paths(&env::var_os("PATH").unwrap()));

        let directory = TempDir::new().unwrap();
        for file in sources.iter().flat_map(|source| fs::read_dir(source).unwrap().flatten()) {
            if file.path().is_file() {
                fs::copy(file.path(), directory.path().join(file.file_name())).unwrap();
            }
        }
        fs::rename(
            directory.path().join(format!("{name}.toml")),
            directory.path().join("test.toml"),
        )
        .unwrap();
        Self { directory, path }
    }

    /// Returns the example of our own binary, with four workers.
    pub fn orrery() -> Option<Self> {
        Some(Self::new("orrery", &["orrery"])?.with("--workers=2", "--workers=4"))
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("test.toml")
    }

    /// Replaces a text of the file.
    pub fn with(self, old: &str, new: &str) -> Self {
        self.with_edit("test.toml", old, new)
    }

    /// Replaces a text of any file that was copied.
    pub fn with_edit(self, name: &str, old: &str, new: &str) -> Self {
        let file = self.directory.path().join(name);
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(old), "{old} is not in {text}");
        fs::write(file, text.replace(old, new)).unwrap();
        self
    }

    /// Adds a file beside the test, or replaces one.
    pub fn with_file(self, name: &str, bytes: impl AsRef<[u8]>) -> Self {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
        self
    }

    /// Runs a shell command beside the test.
    pub fn built_by(self, script: &str) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(&self.directory);
        let output = command.env("PATH", env::join_paths(&self.path).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        self
    }

    /// Starts the nodes as another executable, which each run then replaces with the one that the file names.
    pub fn upgraded_from(self, release: &Path) -> Self {
        self.with(
            "command = [\n    \"orrery\",",
            &format!("upgrade = \"orrery\"\ncommand = [\n    {release:?},"),
        )
    }

    /// Replaces a text of the file with the directory of the first program.
    pub fn with_directory_of_first_program(self, old: &str) -> Self {
        let directory = self.path[0].display().to_string();
        self.with(old, &directory)
    }

    /// Runs a command on the file, asserts its exit code, and returns its output.
    fn execute(&self, name: &str, arguments: &[&str]) -> std::process::Output {
        let mut command = Command::new(&*SIMULATOR);
        command.arg(name).arg(self.file()).args(arguments);
        command.env("ORRERY_SIM_CACHE", root().join("target/tmp/orrery-sim"));
        command.env("PATH", env::join_paths(&self.path).unwrap()).output().unwrap()
    }

    fn output(&self, name: &str, arguments: &[&str], code: i32) -> String {
        let output = self.execute(name, arguments);
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert_eq!(output.status.code(), Some(code), "{stdout}{stderr}");
        stdout.into_owned()
    }

    /// Returns the story of a scenario that fails.
    pub fn replay(&self, scenario: &str) -> String {
        self.output("replay", &[scenario], 1)
    }

    /// Replays a scenario that was copied with the test, asserts its exit code, and returns its verdict.
    pub fn replay_stored(&self, name: &str, code: i32) -> Value {
        let scenario = self.directory.path().join(name).display().to_string();
        serde_json::from_str(&self.output("replay", &[&scenario, "--json"], code)).unwrap()
    }

    /// Like [`replay_stored`](Self::replay_stored), for a run without a violation. A fix may remove the site of a fault.
    pub fn replay_control(&self, name: &str) -> Value {
        let scenario = self.directory.path().join(name).display().to_string();
        let output = self.execute("replay", &[&scenario, "--json"]);
        let verdict: Value = serde_json::from_slice(&output.stdout).unwrap();

        let omissions = verdict["omissions"].as_array().unwrap_or_else(|| panic!("{output:?}"));
        let code = if omissions.is_empty() { 0 } else { 2 };
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        verdict
    }

    /// Asserts that some seeds pass, and that at least half of their requests succeed.
    pub fn assert_passes(&self, seeds: &str) {
        let summary = self.output("run", &["--seeds", seeds], 0);
        let words: Vec<_> = summary.split_whitespace().collect();
        let count_before = |word| {
            words.windows(2).find(|pair| pair[1] == word).unwrap()[0].parse::<u64>().unwrap()
        };
        assert!(2 * count_before("succeeded") >= count_before("requests,"), "{summary}");
    }

    /// Runs a sweep, asserts its exit code, and returns its verdict.
    pub fn run(&self, arguments: &[&str], code: i32) -> Value {
        serde_json::from_str(&self.output("run", &[&["--json"], arguments].concat(), code)).unwrap()
    }
}
