//! The steps, and the tier of each.

use std::{collections::BTreeSet, process::Command, sync::LazyLock};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::workspace::{MADSIM, ROOT};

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

/// A sequence of steps. Lanes run in parallel, and use separate build directories because cargo locks each one.
#[derive(Clone, Copy, PartialEq)]
pub enum Lane {
    /// The store and its tests, which have timeouts.
    Store,
    /// The simulation and the models.
    Simulation,
    /// The checks of the simulation that generate no code.
    SimulationLints,
    /// loom, which has one thread.
    Loom,
    /// The workspace of the async examples.
    Async,
    /// Runs after all other lanes, because it needs their build directories, or would starve their tests.
    Last,
}

impl Lane {
    /// The lanes that run in parallel, each with its niceness. All yield to the tests that have timeouts. The simulation
    /// yields to the others too: it can keep every core busy, so it should be the one that is left at the end.
    pub const PARALLEL: [(Self, i32); 5] = [
        (Self::Store, 0),
        (Self::SimulationLints, 15),
        (Self::Loom, 15),
        (Self::Async, 15),
        (Self::Simulation, 17),
    ];
}

/// A check that passes if all its commands succeed.
pub struct Step {
    pub name: &'static str,
    /// The other names with which `--only` selects the step.
    pub part_of: &'static [&'static str],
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
        Self {
            name,
            part_of: &[],
            tier: Tier::Default,
            lane,
            env: None,
            commands: vec![command.into()],
            evidence: Evidence::None,
        }
    }

    fn tests(name: &'static str, lane: Lane, args: &str) -> Self {
        Self { evidence: Evidence::PassedTest, ..Self::new(name, lane, format!("{TEST} {args}")) }
    }

    fn clippy(name: &'static str, lane: Lane, args: &str) -> Self {
        Self::new(name, lane, format!("clippy --quiet {args} -- {}", *LINTS))
    }

    fn loom(name: &'static str) -> Self {
        Self { evidence: Evidence::Interleavings, ..Self::new(name, Lane::Loom, "loom") }
    }

    fn then(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    fn part_of(self, part_of: &'static [&'static str]) -> Self {
        Self { part_of, ..self }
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

/// The build of the async examples. Their benchmark needs `madsim`, which means nothing to their tests, so one set of
/// flags serves the tests and clippy. The tests are too short to repay the optimization of other dependencies.
const ASYNC: &str = "--locked --manifest-path sim/async-example/Cargo.toml --target-dir target/async \
                     --config target.'cfg(all())'.rustflags=['--cfg','tokio_unstable','--cfg','madsim'] \
                     --config profile.dev.package.'*'.opt-level=0 \
                     --config profile.dev.package.harness.opt-level=1 \
                     --config profile.dev.package.tokio.opt-level=1";

/// The tests of third-party clients.
const CLIENT_TESTS: &str = "--test real_clients -- --ignored --skip scripts_pass_";
/// The ignored tests that install and run third-party tools, such as browsers, linters and Prometheus.
const TOOL_TESTS: &str = "monitoring:: shellcheck_ chromium_ scripts_pass_";
/// The tests that build and run the engines. Those that are not ignored serve plain `cargo test`.
const ENGINE_TESTS: &str = "engine_";

/// The simulation's tests of the commands for distributed sweeps.
const SHARD_TESTS: &str = "sweep::shards::";
/// Its tests that repeat a sweep at each consistency level, at extreme sizes, and with unusual membership changes.
const SWEEP_TESTS: [&str; 3] = [
    "sweep::sweep_at_each_level",
    "sweep::extreme_cluster_sizes_pass",
    "unusual_membership_changes_pass",
];

/// Returns the steps of all tiers.
pub fn all() -> Result<Vec<Step>> {
    let sim = format!("--profile bench --config {MADSIM} --target-dir target/sim");
    let mut steps = default_tier(&sim)?;
    steps.extend(ci_tier(&sim).into_iter().map(|step| Step { tier: Tier::All, ..step }));
    steps.extend(long_tier(&sim).into_iter().map(|step| Step { tier: Tier::Long, ..step }));
    Ok(steps)
}

/// Test steps without compiler flags name no package, so they all build the default members with the same features, and
/// share one build. `--tests` leaves the examples to clippy.
fn default_tier(sim: &str) -> Result<Vec<Step>> {
    use Lane::{Simulation, Store};
    let targets = tested_targets()?;

    // `--bins` would also build a test program for each binary that has no test.
    let bins: String = names(&targets, "bin").iter().map(|bin| format!(" --bin {bin}")).collect();

    let mut processes = Step::new("processes", Store, "test --quiet --no-run --test *");
    for program in names(&targets, "test") {
        processes = processes.then(format!("{TEST} --test {program} -- --skip {ENGINE_TESTS}"));
    }

    let sweeps = format!("{SHARD_TESTS} --skip {}", SWEEP_TESTS.join(" --skip "));
    Ok(vec![
        Step::new("format", Store, "fmt --all --check"),
        Step::clippy("clippy", Store, "--workspace --all-targets"),
        Step::tests("unit", Store, &format!("--lib{bins}")),
        Step::tests("doctest", Store, "--doc"),
        processes,
        Step::new("mix", Simulation, "sim"),
        Step::tests("simulation", Simulation, &format!("{sim} -p sim -p pipes -- --skip {sweeps}")),
        Step::tests("model", Simulation, &format!("{sim} -p model --tests -- --skip large_models")),
        Step::loom("loom"),
    ])
}

/// Every other kind of check, once. Of the builds that generate code, it adds only that of the async examples.
fn ci_tier(sim: &str) -> Vec<Step> {
    use Lane::{Async, Loom, Simulation, SimulationLints, Store};
    let processes = |name, args: &str| Step::tests(name, Store, args).part_of(&["processes"]);
    let fuzz = |name, lane, args: &str| {
        // Nothing is linked, so libFuzzer's C++ sources need not be compiled.
        Step::clippy(name, lane, &format!("--locked --manifest-path fuzz/Cargo.toml {args}"))
            .env("CUSTOM_LIBFUZZER_PATH", "/dev/null")
    };

    // The dev profile is the one that `fuzz` has too. `cargo sim bugs --check` also reuses these dependencies.
    let checked = format!("--config {MADSIM} --target-dir target/sim");
    let simulated = format!("{checked} {SIMULATED}");
    let simulated_targets = format!("{checked} --bin cluster --bin scenario --bin raft");

    let shards = format!("{sim} -p sim -p pipes -- {SHARD_TESTS}");
    let async_format = "fmt --all --check --manifest-path sim/async-example/Cargo.toml";
    vec![
        processes("clients", CLIENT_TESTS).env("WITHOUT_RUST_CLIENTS", "1"),
        processes("tools", &format!("--test * -- --ignored {TOOL_TESTS}")),
        Step::tests("unmodified", Store, "--test servers -- --ignored unmodified_"),
        Step::clippy("clippy-core", Store, "-p kv --no-default-features"),
        // Naming an example gives the dependencies their test features, so clippy's build is reused.
        Step::new("doc", Store, "doc --quiet --no-deps --workspace --lib --bins --example client")
            .env("RUSTDOCFLAGS", "-D warnings"),
        fuzz("fuzz", Store, "--target-dir target"),
        Step::tests("api", Store, "--test compatibility -- --ignored --nocapture api::"),
        // Last in its lane, because it runs what the other lanes build.
        processes("commands", &format!("--test * -- --include-ignored {ENGINE_TESTS}")),
        Step::tests("sweep-tests", Simulation, &shards).part_of(&["simulation"]),
        Step::clippy("clippy-sim", SimulationLints, &format!("{simulated} --all-targets")),
        Step::new("doc-sim", SimulationLints, format!("doc --quiet --no-deps {simulated}"))
            .env("RUSTDOCFLAGS", "-D warnings --cfg madsim"),
        fuzz("fuzz-sim", SimulationLints, &simulated_targets).part_of(&["fuzz"]),
        Step::new("patches", SimulationLints, "sim bugs --check"),
        Step::clippy("clippy-loom", Loom, LOOM),
        Step::new("format-async", Async, async_format),
        Step::tests("async", Async, &format!("{ASYNC} --tests --no-default-features")),
        Step::clippy("clippy-async", Async, &format!("{ASYNC} --workspace --all-targets")),
    ]
}

/// The checks that repeat another at a larger size, and those that need a build of their own.
fn long_tier(sim: &str) -> Vec<Step> {
    use Lane::{Last, Simulation};
    let ignored = |name, program: &str, filter: &str| {
        Step::tests(name, Last, &format!("--test {program} -- --ignored --nocapture {filter}"))
    };
    vec![
        Step::tests(
            "sweep-levels",
            Simulation,
            &format!("{sim} -p sim -p pipes -- {}", SWEEP_TESTS.join(" ")),
        )
        .part_of(&["simulation", "sweep-tests"]),
        Step::tests("model-large", Simulation, &format!("{sim} -p model --tests large_models"))
            .part_of(&["model"]),
        // The mix has the seeds below 240.
        Step::new("sweep", Simulation, "sim --from 240 --seeds 760"),
        Step::new("hunt", Simulation, "sim hunt --runs 4000"),
        Step::new("servers", Simulation, "sim --world full --seeds 400"),
        Step::new("bugs", Simulation, "sim bugs --quick"),
        Step::loom("loom-deep").env("LOOM_DEEP", "1"),
        Step::tests("clients-rust", Last, CLIENT_TESTS).part_of(&["processes", "clients"]),
        Step::tests("campaigns", Last, "--tests -- --ignored campaign"),
        ignored("benchmarks", "walkthrough", "benchmark_").part_of(&["processes", "commands"]),
        ignored("bug-commands", "walkthrough", "planted_").part_of(&["processes", "commands"]),
        // The other steps give each package the features that its neighbors enable.
        Step::new("standalone", Last, "check --quiet -p kv")
            .then("check --quiet -p harness --tests --examples"),
        Step::new("package", Last, "package --quiet --allow-dirty -p harness -p hooks -p programs"),
        ignored("deb", "operations", "packaging::debian::"),
        ignored("manifests", "operations", "packaging::lints::manifests_"),
        ignored("upgrade", "compatibility", "upgrade::"),
        Step::tests("third-party", Last, "--test servers --test programs -- --ignored long_")
            .part_of(&["unmodified"]),
        ignored("semver", "compatibility", "semver::"),
        Step::tests("async-libs", Last, &format!("{ASYNC} --tests -- raft:: grpc:: libraries::"))
            .part_of(&["async"]),
        ignored("tokio-newest", "compatibility", "newest_tokio::"),
        Step::tests("async-flag", Last, "-p harness --features async --lib service::"),
    ]
}

/// Returns cargo's descriptions of the default members' targets that have tests.
fn tested_targets() -> Result<Vec<Value>> {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(ROOT);
    let output = output.output().context("cannot run cargo")?;
    let metadata: Value = serde_json::from_slice(&output.stdout).with_context(|| {
        format!("cargo metadata failed: {}", String::from_utf8_lossy(&output.stderr))
    })?;

    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let members = list(&metadata["workspace_default_members"]);
    let packages = list(&metadata["packages"]).into_iter().filter(|it| members.contains(&it["id"]));
    Ok(packages.flat_map(|it| list(&it["targets"])).filter(|it| it["test"] == true).collect())
}

/// Returns the names of the targets of one kind, such as `bin`.
fn names<'a>(targets: &'a [Value], kind: &str) -> BTreeSet<&'a str> {
    let of_kind = targets.iter().filter(|target| target["kind"][0] == kind);
    of_kind.filter_map(|target| target["name"].as_str()).collect()
}

/// Clippy's lints fail the check, unless clippy is newer than the version in Cargo.toml: then they are only shown,
/// because some may be new.
static LINTS: LazyLock<&str> = LazyLock::new(|| {
    let version = Command::new("rustc").arg("--version").output().map(|out| out.stdout);
    let version = String::from_utf8(version.unwrap_or_default()).unwrap_or_default();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let known =
        env!("CARGO_PKG_RUST_VERSION").split('.').nth(1).and_then(|minor| minor.parse().ok());
    if minor > known { "-Wclippy::all" } else { "-Dwarnings" }
});
