//! Libraries that are built on Redis: caches, session stores, locks and rate limiters. Each runs through its public API
//! against three nodes, with a standalone client for each node. Sentinel and cluster clients are not covered.
//!
//! The checks are in the `libraries` directory, and all of them pass on redis-server. A program there takes a library's
//! name and three URLs, and prints a [`Report`] as JSON. The libraries share a cluster, so their keys must differ.
//!
//! To see the results, run `cargo test --test real_clients libraries -- --ignored --nocapture`.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use redis::InfoDict;
use serde::Deserialize;
use tests::{cluster::Cluster, process::eventually};

use super::installed::{self, INSTALLED, NPM_INSTALL, PIP_INSTALL, Running};

/// The time for all checks of one library.
const LIBRARY_TIMEOUT: Duration = Duration::from_secs(300);

/// The number of runs of a library, if the nodes keep reporting overload.
const ATTEMPTS: usize = 3;

/// The INFO fields that count symptoms of an overloaded machine. Libraries hide many of these errors, or react with a
/// resend, so a check cannot retry them itself.
const OVERLOAD: [&str; 9] = [
    "connections_closed_after_pauses",
    "errorstat_CLOCK",
    "errorstat_TIMEOUT",
    "errorstat_UNAVAILABLE",
    "requests_busy",
    "requests_clock",
    "requests_paused",
    "requests_timeout",
    "requests_unavailable",
];

#[derive(Clone, Copy, PartialEq)]
enum Runtime {
    Python,
    Node,
    Rust,
}

/// How much of a library works.
#[derive(Clone, Copy)]
enum Support {
    Whole,
    /// All of the named main use works. The gaps are optional features beside it.
    WholeFor(&'static str),
    /// The main use has gaps. The text says what works.
    Partial(&'static str),
}

/// A check that is expected to fail.
struct Gap {
    check: &'static str,
    /// A part of its error.
    error: &'static str,
    /// The feature that Orrery lacks.
    needs: &'static str,
}

struct Library {
    name: &'static str,
    runtime: Runtime,
    /// Whether it sends EVALSHA. Its checks then use each script at the first node before any other.
    has_scripts: bool,
    support: Support,
    gaps: &'static [Gap],
}

const fn gap(check: &'static str, error: &'static str, needs: &'static str) -> Gap {
    Gap { check, error, needs }
}

const fn plain(name: &'static str, runtime: Runtime) -> Library {
    Library { name, runtime, has_scripts: false, support: Support::Whole, gaps: &[] }
}

const fn scripted(name: &'static str, runtime: Runtime) -> Library {
    Library { has_scripts: true, ..plain(name, runtime) }
}

const ONE_KEY: &str = "a script may declare one key at most";

const LIBRARIES: [Library; 17] = [
    plain("Django sessions", Runtime::Python),
    plain("connect-redis", Runtime::Node),
    plain("cachelib", Runtime::Python),
    plain("Flask-Caching", Runtime::Python),
    plain("Flask-Session", Runtime::Python),
    plain("tower-sessions-redis-store", Runtime::Rust),
    plain("Django cache", Runtime::Python),
    plain("@keyv/redis", Runtime::Node),
    scripted("dogpile.cache", Runtime::Python),
    scripted("redis-py Lock", Runtime::Python),
    scripted("rslock", Runtime::Rust),
    scripted("rate-limiter-flexible", Runtime::Node),
    scripted("rate-limit-redis", Runtime::Node),
    Library {
        support: Support::WholeFor("locks on one resource"),
        gaps: &[
            gap("v4_several_resources", ONE_KEY, "scripts on several keys"),
            gap("v5_several_resources", ONE_KEY, "scripts on several keys"),
        ],
        ..scripted("redlock", Runtime::Node)
    },
    Library {
        support: Support::WholeFor("the cache API and locks"),
        gaps: &[
            gap("hashes", "unknown command 'HSET'", "hashes"),
            gap("sets", "unknown command 'SADD'", "sets"),
            gap("sorted_sets", "unknown command 'ZADD'", "sorted sets"),
        ],
        ..scripted("django-redis", Runtime::Python)
    },
    Library {
        support: Support::Partial("the fixed window, which is Flask-Limiter's default"),
        gaps: &[
            gap("moving_window", "Unknown Redis command called from script", "lists"),
            gap("reset", "'keys' is not allowed", "KEYS in a script"),
            gap("sliding_window", ONE_KEY, "scripts on several keys, and RENAME"),
        ],
        ..scripted("limits", Runtime::Python)
    },
    Library {
        support: Support::Partial("nothing"),
        gaps: &[gap("store_result", "unknown command 'PUBLISH'", "pub/sub")],
        ..plain("celery", Runtime::Python)
    },
];

/// The output of a program of checks.
#[derive(Deserialize)]
struct Report {
    /// The versions of the library's packages.
    version: String,
    /// The outcome of each check by name: `ok`, or the error.
    checks: BTreeMap<String, String>,
}

impl Runtime {
    /// Installs the runtime's libraries, and returns whether that succeeded. A failure is reported as skipped.
    fn install(self, directory: &Path) -> bool {
        let (name, files, command): (_, &[_], _) = match self {
            Self::Python => ("python", &["requirements.txt"], PIP_INSTALL),
            Self::Node => ("node", &["package.json"], NPM_INSTALL),
            // The clients' lock file and target directory let cargo reuse their dependencies.
            Self::Rust => (
                "rust",
                &["rust.toml", "checks.rs"],
                "mkdir -p rust && cp rust.toml rust/Cargo.toml && cp ../rust/Cargo.lock rust && \
                 cargo build --quiet --manifest-path rust/Cargo.toml --target-dir ../rust/target",
            ),
        };
        let result = if INSTALLED.runtimes().contains(&name) {
            installed::install(directory, name, files, command)
        } else {
            Err("its clients are not installed".into())
        };
        let skip = |error: &String| {
            installed::skip(&format!("no libraries of {name} can be installed here: {error}"));
        };
        result.inspect_err(skip).is_ok()
    }

    fn command(self, directory: &Path) -> Command {
        let (program, script) = match self {
            Self::Python => (directory.join("python/bin/python"), Some("checks.py")),
            Self::Node => ("node".into(), Some("checks.js")),
            Self::Rust => (directory.join("../rust/target/debug/libraries"), None),
        };
        let mut command = Command::new(program);
        command.args(script).current_dir(directory);
        command
    }
}

impl Library {
    /// Runs the checks. Returns the library's line of the summary, or the unexpected outcomes.
    fn check(&self, directory: &Path, cluster: &Cluster) -> Result<String, String> {
        // Several libraries share the scripts of redis-py's lock.
        for node in 0..cluster.size() {
            redis::cmd("SCRIPT").arg("FLUSH").exec(&mut cluster.connect(node)).expect("a flush");
        }
        let elsewhere =
            || ["cmdstat_evalsha", "errorstat_NOSCRIPT"].map(|field| count(cluster, 1, &[field]));
        let before = elsewhere();
        let report = self.run(directory, cluster)?;
        let after = elsewhere();
        let mut problems = self.unexpected_outcomes(&report);
        if self.has_scripts != (after[0] > before[0]) {
            problems.push(format!("has_scripts should be {}", !self.has_scripts));
        }
        if after[1] > before[1] {
            problems.push("another node did not find a script that the first node had".into());
        }
        if problems.is_empty() { Ok(self.summary(&report)) } else { Err(problems.join("\n")) }
    }

    fn run(&self, directory: &Path, cluster: &Cluster) -> Result<Report, String> {
        let output = tempfile::NamedTempFile::new().expect("a temporary file");
        let mut command = self.runtime.command(directory);
        command.arg(self.name).stdout(File::create(output.path()).expect("a file"));
        command.args((0..cluster.size()).map(|node| format!("redis://{}", cluster.address(node))));
        let mut running = Running(command.spawn().expect("the checks start"));
        let deadline = Instant::now() + LIBRARY_TIMEOUT;
        while running.0.try_wait().expect("a status").is_none() {
            if Instant::now() > deadline {
                return Err(format!("the checks did not end within {LIBRARY_TIMEOUT:?}"));
            }
            thread::sleep(Duration::from_millis(10));
        }
        let output = fs::read_to_string(output.path()).expect("text");
        serde_json::from_str(&output).map_err(|_| format!("the checks printed {output:?}"))
    }

    fn unexpected_outcomes(&self, Report { checks, .. }: &Report) -> Vec<String> {
        let is_gap = |check: &str| self.gaps.iter().any(|gap| gap.check == check);
        let failed = checks.iter().filter(|(check, outcome)| *outcome != "ok" && !is_gap(check));
        let failed = failed.map(|(check, error)| format!("{check} failed: {error}"));
        let changed = self.gaps.iter().filter_map(|Gap { check, error, .. }| {
            let outcome = checks.get(*check).map_or("no such check", String::as_str);
            let is_expected = outcome.contains(error);
            (!is_expected).then(|| format!("{check} should fail with {error:?}, got: {outcome}"))
        });
        failed.chain(changed).collect()
    }

    fn summary(&self, Report { version, checks }: &Report) -> String {
        let verdict = match self.support {
            Support::Whole => "works".into(),
            Support::WholeFor(scope) => format!("works for {scope}"),
            Support::Partial(part) => format!("INCOMPLETE (works: {part})"),
        };
        let passed = checks.len() - self.gaps.len();
        let total = checks.len();
        let mut parts = vec![format!("{} {version}: {verdict}", self.name)];
        parts.push(format!("{passed} of {total} checks pass"));
        parts.extend(self.gaps.iter().map(|gap| format!("`{}` needs {}", gap.check, gap.needs)));
        parts.join("; ")
    }
}

/// Returns the sum of these INFO counters over the nodes from `first_node` on. An absent counter is 0.
fn count(cluster: &Cluster, first_node: u16, fields: &[&str]) -> u64 {
    let of_node = |node| {
        let info =
            redis::cmd("INFO").arg("everything").query::<InfoDict>(&mut cluster.connect(node));
        let info = info.expect("INFO");
        let values = fields.iter().filter_map(|field| info.get::<String>(field));
        // A value is a number, or a list that starts with one, such as `calls=3,usec=80`.
        let number =
            |value: &str| value.split([',', '=']).find_map(|part| part.parse::<u64>().ok());
        values.map(|value| number(&value).expect("a counter")).sum::<u64>()
    };
    (first_node..cluster.size()).map(of_node).sum()
}

/// Starts three nodes, and waits until each completes a conditional write.
fn start_cluster() -> Cluster {
    // Session keys exceed 50 characters, cached pages are large, and several `clear` methods send FLUSHDB.
    let limits = ["--max-key", "512", "--max-value", "1048576"];
    let cluster =
        Cluster::start(3, &[&limits[..], &["--non-atomic-multi", "--allow-flush"]].concat());
    for node in 0..cluster.size() {
        let increment = || redis::cmd("INCR").arg("ready").exec(&mut cluster.connect(node)).ok();
        eventually("the node completes a conditional write", increment);
    }
    cluster
}

/// Checks a library. After a failure during overload, it checks again on a new cluster.
fn check_despite_overload(
    library: &Library,
    directory: &Path,
    cluster: &mut Cluster,
) -> Result<String, String> {
    let mut attempt = 1;
    loop {
        let before = count(cluster, 0, &OVERLOAD);
        match library.check(directory, cluster) {
            Err(error) if attempt < ATTEMPTS && count(cluster, 0, &OVERLOAD) > before => {
                println!(
                    "{} is checked again, because the nodes were overloaded: {error}",
                    library.name
                );
                *cluster = start_cluster();
                attempt += 1;
            }
            result => return result,
        }
    }
}

#[test]
#[ignore = "installs libraries; run by `cargo verify --long`"]
fn libraries_work_through_three_nodes_except_for_listed_gaps() {
    let directory = installed::directory().join("libraries");
    installed::copy_files("tests/real_clients/libraries", &directory);
    let mut runtimes = vec![Runtime::Python, Runtime::Node, Runtime::Rust];
    runtimes.retain(|runtime| *runtime != Runtime::Rust || installed::includes_rust());
    runtimes.retain(|runtime| runtime.install(&directory));
    let mut cluster = start_cluster();
    let mut whole = 0;
    let mut scoped = 0;
    let mut failures = Vec::new();
    for library in LIBRARIES.iter().filter(|library| runtimes.contains(&library.runtime)) {
        match check_despite_overload(library, &directory, &mut cluster) {
            Ok(summary) => {
                println!("{summary}");
                whole += usize::from(matches!(library.support, Support::Whole));
                scoped += usize::from(matches!(library.support, Support::WholeFor(_)));
            }
            Err(error) => {
                println!("{}: FAILED", library.name);
                failures.push(format!("{}: {error}", library.name));
            }
        }
    }
    let working = whole + scoped;
    let total = LIBRARIES.len();
    println!(
        "{working} of {total} libraries work: {whole} without gaps, {scoped} in the stated scope"
    );
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(working >= 15 || runtimes.len() < 3, "only {working} libraries work");
}
