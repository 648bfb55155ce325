//! The steps, and the tier of each.

use std::{collections::BTreeSet, process::Command};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::cargo::{MADSIM, ROOT};

/// A set of steps. Each tier includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Before every submission.
    Default,
    /// In CI.
    All,
    /// Before a release.
    Long,
}

/// A sequence of steps. Lanes run in parallel, and use separate target directories because cargo locks each one.
#[derive(Clone, Copy, PartialEq)]
pub enum Lane {
    /// The store and its tests, which have timeouts.
    Store,
    /// The simulation and the models, which are CPU-bound. They run at a lower priority.
    Harness,
    /// loom, which has one thread and blocks no other step. It has the lowest priority, so it uses idle time.
    Loom,
    /// Runs after all other lanes, because it needs their target directories, or would starve their tests.
    Last,
}

/// A check that passes if all its commands succeed.
pub struct Step {
    pub name: &'static str,
    /// Another name with which `--only` selects the step.
    pub part_of: Option<&'static str>,
    pub tier: Tier,
    pub lane: Lane,
    /// An environment variable for the commands.
    pub env: Option<(&'static str, &'static str)>,
    /// The arguments of cargo, separated by spaces. The first command runs alone, and the others from a queue.
    pub commands: Vec<String>,
    pub evidence: Evidence,
}

/// What each command of a step must print, because a filter or flag that selects no test also succeeds.
#[derive(Clone, Copy)]
pub enum Evidence {
    None,
    PassedTest,
    Interleavings,
}

impl Evidence {
    /// Returns whether the output has this evidence.
    pub fn is_in(self, output: &str) -> bool {
        match self {
            Self::None => true,
            Self::PassedTest => {
                output.split("test result: ok. ").skip(1).any(|count| !count.starts_with('0'))
            }
            Self::Interleavings => output.contains(" interleavings in "),
        }
    }
}

impl Step {
    fn new(name: &'static str, lane: Lane, command: impl Into<String>) -> Self {
        let (tier, commands, evidence) = (Tier::Default, vec![command.into()], Evidence::None);
        Self { name, part_of: None, tier, lane, env: None, commands, evidence }
    }

    fn tests(name: &'static str, lane: Lane, args: &str) -> Self {
        Self { evidence: Evidence::PassedTest, ..Self::new(name, lane, format!("{TEST} {args}")) }
    }

    fn part_of(self, name: &'static str) -> Self {
        Self { part_of: Some(name), ..self }
    }

    fn env(self, name: &'static str, value: &'static str) -> Self {
        Self { env: Some((name, value)), ..self }
    }

    /// Formats one of the commands for a shell.
    pub fn shell(&self, command: &str) -> String {
        let env = self.env.map(|(name, value)| format!("{name}='{value}' ")).unwrap_or_default();
        let quote = |arg: &str| {
            if arg.contains(['\'', '[', '*']) { format!("\"{arg}\"") } else { arg.to_string() }
        };
        format!("{env}cargo {}", command.split(' ').map(quote).collect::<Vec<_>>().join(" "))
    }

    /// Formats all commands for a shell.
    pub fn script(&self) -> String {
        self.commands.iter().map(|command| self.shell(command)).collect::<Vec<_>>().join(" && ")
    }
}

const TEST: &str = "test --quiet --no-fail-fast";
const SIMULATED: &str = "-p sim -p pipes -p model";
const LOOM: &str = "--profile loom --config target.'cfg(all())'.rustflags=['--cfg','loom'] --target-dir target/loom \
                    -p kv --no-default-features --test interleavings";

/// The workspace of the async examples.
const ASYNC: &str =
    "--locked --manifest-path sim/async-example/Cargo.toml --target-dir target/async";
const TOKIO_UNSTABLE: &str = "--config target.'cfg(all())'.rustflags=['--cfg','tokio_unstable']";
/// Their benchmark also runs madsim.
const BOTH_FLAGS: &str =
    "--config target.'cfg(all())'.rustflags=['--cfg','tokio_unstable','--cfg','madsim']";

/// The test program of third-party clients.
const CLIENTS: &str = "real_clients";
/// The tests that install and run third-party tools, such as browsers, linters and Prometheus.
const TOOL_TESTS: [&str; 4] = ["monitoring::", "packaging::lints::", "chromium_", "scripts_pass_"];
/// The tests that build and run the benchmarks, examples and engines.
const ENGINE_TESTS: &str = "engine_";

/// The simulation's tests that run hundreds of seeds, or the commands for distributed sweeps.
const SWEEP_TESTS: [&str; 2] = ["sweep::", "unusual_membership_changes_pass"];

/// Returns the steps of all tiers.
pub fn all() -> Result<Vec<Step>> {
    let sim = format!("--profile bench --config {MADSIM} --target-dir target/sim");
    let lints = lints();
    let mut steps = default_tier(&sim, lints)?;
    steps.extend(ci_tier(&sim, lints).into_iter().map(|step| Step { tier: Tier::All, ..step }));
    for (name, program, filter) in [
        ("deb", "operations", "packaging::debian::"),
        ("manifests", "operations", "packaging::lints::"),
        ("upgrade", "compatibility", "upgrade::"),
        ("semver", "compatibility", "semver::"),
    ] {
        let args = format!("--test {program} -- --ignored --nocapture {filter}");
        steps.push(Step { tier: Tier::Long, ..Step::tests(name, Lane::Last, &args) });
    }
    let unflagged =
        Step::tests("async-flag", Lane::Last, "-p harness --features async --lib service::");
    steps.push(Step { tier: Tier::Long, ..unflagged });
    Ok(steps)
}

/// Test steps without compiler flags name no package, so they all build the default members with the same features, and
/// share one build.
fn default_tier(sim: &str, lints: &str) -> Result<Vec<Step>> {
    use Lane::{Harness, Loom, Store};
    let mut processes = Step::new("processes", Store, "test --quiet --no-run --test *");
    let skipped = format!("--skip {ENGINE_TESTS} --skip {}", TOOL_TESTS.join(" --skip "));
    for program in test_programs()?.iter().filter(|program| *program != CLIENTS) {
        processes.commands.push(format!("{TEST} --test {program} -- {skipped}"));
    }
    Ok(vec![
        Step::new("format", Store, "fmt --all --check"),
        Step::new("clippy", Store, format!("clippy --quiet --workspace --all-targets -- {lints}")),
        Step::tests("unit", Store, "--lib --bins"),
        Step::tests("doctest", Store, "--doc"),
        processes,
        Step::new("mix", Harness, "sim"),
        Step::tests(
            "simulation",
            Harness,
            &format!("{sim} -p sim -p pipes -- --skip {}", SWEEP_TESTS.join(" --skip ")),
        ),
        Step::tests("model", Harness, &format!("{sim} -p model -- --skip large_models")),
        Step { evidence: Evidence::Interleavings, ..Step::new("loom", Loom, "loom") },
    ])
}

fn ci_tier(sim: &str, lints: &str) -> Vec<Step> {
    use Lane::{Harness, Last, Loom, Store};
    let clippy =
        |name, lane, args: &str| Step::new(name, lane, format!("clippy --quiet {args} -- {lints}"));
    let fuzz = |name, lane, args: &str| {
        // Nothing is linked, so libFuzzer's C++ sources need not be compiled.
        clippy(name, lane, &format!("--locked --manifest-path fuzz/Cargo.toml {args}"))
            .env("CUSTOM_LIBFUZZER_PATH", "/dev/null")
    };
    // The dev profile is the one that `fuzz` has too.
    let checked = format!("--config {MADSIM} --target-dir target/sim");
    let processes = |name, lane, args: String| Step::tests(name, lane, &args).part_of("processes");
    vec![
        processes("clients", Store, format!("--test {CLIENTS} -- --skip scripts_pass_")),
        processes("tools", Store, format!("--test * -- {}", TOOL_TESTS.join(" "))),
        clippy("clippy-core", Store, "-p kv --no-default-features"),
        // Naming an example gives the dependencies their test features, so clippy's build is reused.
        Step::new("doc", Store, "doc --quiet --no-deps --workspace --lib --bins --example client")
            .env("RUSTDOCFLAGS", "-D warnings"),
        fuzz("fuzz", Store, "--target-dir target"),
        Step::tests(
            "sweep-tests",
            Harness,
            &format!("{sim} -p sim -p pipes -- {}", SWEEP_TESTS.join(" ")),
        )
        .part_of("simulation"),
        Step::tests("model-large", Harness, &format!("{sim} -p model large_models"))
            .part_of("model"),
        Step::new("sweep", Harness, "sim --seeds 1000"),
        Step::new("hunt", Harness, "sim hunt --runs 4000"),
        Step::new("servers", Harness, "sim --world full --seeds 400"),
        clippy("clippy-sim", Harness, &format!("{checked} {SIMULATED} --all-targets")),
        Step::new("doc-sim", Harness, format!("doc --quiet --no-deps {checked} {SIMULATED}"))
            .env("RUSTDOCFLAGS", "-D warnings --cfg madsim"),
        fuzz("fuzz-sim", Harness, &format!("{checked} --bin cluster --bin scenario --bin raft"))
            .part_of("fuzz"),
        Step::new("patches", Harness, "sim bugs --check"),
        Step::new("bugs", Harness, "sim bugs --quick"),
        Step { evidence: Evidence::Interleavings, ..Step::new("loom-deep", Loom, "loom") }
            .env("LOOM_DEEP", "1"),
        clippy("clippy-loom", Loom, LOOM),
        Step::new(
            "format-async",
            Loom,
            "fmt --all --check --manifest-path sim/async-example/Cargo.toml",
        ),
        Step::tests("async", Loom, &format!("{ASYNC} {TOKIO_UNSTABLE}")),
        clippy("clippy-async", Loom, &format!("{ASYNC} {BOTH_FLAGS} --workspace --all-targets")),
        // loom has a step of its own.
        processes("commands", Last, format!("--test * -- {ENGINE_TESTS} --skip engine_loom")),
    ]
}

/// Returns the names of the default members' integration test programs.
fn test_programs() -> Result<BTreeSet<String>> {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(ROOT);
    let output = output.output().context("cannot run cargo")?;
    let metadata: Value = serde_json::from_slice(&output.stdout).with_context(|| {
        format!("cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr))
    })?;
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let members = list(&metadata["workspace_default_members"]);
    let packages = list(&metadata["packages"]).into_iter().filter(|it| members.contains(&it["id"]));
    let tests = packages.flat_map(|it| list(&it["targets"])).filter(|it| it["kind"][0] == "test");
    Ok(tests.filter_map(|test| test["name"].as_str().map(String::from)).collect())
}

/// Clippy's lints fail the check, unless clippy is newer than the version in Cargo.toml: then they are only shown,
/// because some may be new.
fn lints() -> &'static str {
    let version = Command::new("rustc").arg("--version").output().map(|out| out.stdout);
    let version = String::from_utf8(version.unwrap_or_default()).unwrap_or_default();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let known =
        env!("CARGO_PKG_RUST_VERSION").split('.').nth(1).and_then(|minor| minor.parse().ok());
    if minor > known { "-Wclippy::all" } else { "-Dwarnings" }
}
