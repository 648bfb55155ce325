//! The steps, and the tier of each.
//!
//! Test steps without compiler flags name no single package, so that they all enable the same features, and share their builds.

mod workspace_tests;

pub use self::workspace_tests::WORKSPACE;
use self::workspace_tests::{MANUAL_TESTS, OPTIMIZED, filtered, test_program_names};
use crate::{
    packages::Package,
    step::{
        Evidence,
        Lane::{
            self, Async, Fuzzer, Last, Lints, Loom, Simulation, SimulationLints, Source, Tests,
            Tools,
        },
        Step, Tier, clippy,
    },
    workspace::{MADSIM, TOOLS},
};

const SIMULATED: &str = "-p sim -p pipes -p model";
const LOOM: &str = "--profile loom --config target.'cfg(all())'.rustflags=['--cfg','loom'] --target-dir target/loom \
                    -p kv --no-default-features --test interleavings";

/// The build of the async examples. Their benchmark needs `madsim`, which means nothing to their tests, so one set of
/// flags serves the tests and clippy. The tests are too short to repay the optimization of other dependencies.
const ASYNC: &str = "--locked --manifest-path sim/examples/async/Cargo.toml --target-dir target/async \
                     --config target.'cfg(all())'.rustflags=['--cfg','tokio_unstable','--cfg','madsim'] \
                     --config profile.dev.package.'*'.opt-level=0 \
                     --config profile.dev.package.harness.opt-level=1 \
                     --config profile.dev.package.sim-engine.opt-level=1 \
                     --config profile.dev.package.tokio.opt-level=1";

/// The README's fuzz command, for five seconds. New inputs go to the first corpus, so the stored one stays as it is.
const FUZZ_RUN: &str = "fuzz run --dev --no-default-features --sanitizer none ring \
                        target/fuzz/corpus/ring fuzz/corpus/ring \
                        -- -max_total_time=5 -timeout=30 -create_missing_dirs=1";
/// The release of cargo-fuzz that CI runs. With an exact version, cargo needs no registry to see that it is installed.
const CARGO_FUZZ: &str = "cargo-fuzz@0.13.2";

/// The tests of third-party clients.
const CLIENT_TESTS: &str = "--include-ignored --skip scripts_pass_ --skip manual_";

/// The simulation's tests of the commands for distributed sweeps.
const SHARD_TESTS: &str = "sweep::shards::";
/// Its tests that repeat a sweep at each consistency level, at extreme sizes, and with unusual membership changes.
const SWEEP_TESTS: [&str; 3] = [
    "sweep::sweep_at_each_level",
    "sweep::extreme_cluster_sizes_pass",
    "unusual_membership_changes_pass",
];

/// The steps that are defined with those of `--all`, but do not fit in CI's 45 minutes. CI still lints their code.
const DEFERRED_TO_LONG: [&str; 20] = [
    "clients",
    "commands",
    "doc",
    "engines",
    "headline",
    "manual-sim",
    "model",
    "patches",
    "programs-rest",
    "runners",
    "simulation",
    "slow-harness",
    "slow-unit",
    "sweep-tests",
    "test-disks",
    "test-examples",
    "test-operations",
    "test-safeguards",
    "test-verify",
    "tools",
];

/// Returns the steps of all tiers.
pub fn all(packages: &[Package]) -> Vec<Step> {
    let mut steps = source_checks();
    steps.extend(workspace_tests::all(packages));

    let checks = [lints(), tools(packages), engines()].into_iter().flatten();
    steps.extend(checks.map(|step| Step { tier: Tier::All, ..step }));
    steps.extend(long_tier().into_iter().map(|step| Step { tier: Tier::Long, ..step }));

    for step in steps.iter_mut().filter(|step| DEFERRED_TO_LONG.contains(&step.name.as_str())) {
        step.tier = Tier::Long;
    }
    steps.sort_by_key(|step| step.tier);
    steps
}

/// Returns the arguments that select the build of `cargo sim`.
fn simulation_build() -> String {
    format!("--profile bench --config {MADSIM} --target-dir target/sim")
}

fn simulation_tests(name: &str, filter: &str) -> Step {
    let args = format!("{} -p sim -p pipes -- {filter}", simulation_build());
    Step::tests(name, Simulation, &args)
}

fn model_tests(name: &str, filter: &str) -> Step {
    let args = format!("{} -p model --tests -- {filter}", simulation_build());
    Step::tests(name, Simulation, &args)
}

fn loom(name: &str, command: &str) -> Step {
    Step::new(name, Loom, command).evidence(Evidence::Interleavings)
}

fn libfuzzer() -> Step {
    // cargo-fuzz only starts other programs, so it needs no optimization.
    let install = format!("install --quiet --locked --debug --root {TOOLS} {CARGO_FUZZ}");
    Step::new("libfuzzer", Fuzzer, &install).then(FUZZ_RUN).evidence(Evidence::FuzzedInputs)
}

fn fuzz_lints(name: &str, lane: Lane, args: &str) -> Step {
    let args = format!("--locked --manifest-path fuzz/Cargo.toml {args}");
    // Nothing is linked, so libFuzzer's C++ sources need not be compiled.
    Step::clippy(name, lane, &args).env("CUSTOM_LIBFUZZER_PATH", "/dev/null")
}

/// The checks that compile neither the store nor the harness.
fn source_checks() -> Vec<Step> {
    // With `--all`, cargo would format the main workspace again.
    let async_format = "fmt --check --manifest-path sim/examples/async/Cargo.toml -p async-example -p async-benchmark";

    vec![
        Step::new("format", Source, "fmt --all --check"),
        Step::tests("source", Source, "-p source-checks").part_of(&["processes"]),
        Step::new("format-async", Source, async_format)
            .then("fmt --check --manifest-path fuzz/Cargo.toml"),
    ]
}

/// The checks of every build that generate no code.
fn lints() -> Vec<Step> {
    // The dev profile is the one that `fuzz` has too. `cargo sim bugs --check` also reuses these dependencies.
    let checked = format!("--config {MADSIM} --target-dir target/sim");
    let simulated = format!("{checked} {SIMULATED}");
    let simulated_targets = format!("{checked} --bin cluster --bin scenario --bin raft");
    let async_features = "--no-default-features --features async-example/libraries";

    // Naming an example gives the dependencies their test features.
    let doc = "doc --quiet --no-deps --workspace --all-features --lib --bins --example client";
    vec![
        // `--all-targets` omits the test programs that plain `cargo test` omits.
        Step::clippy("clippy", Lints, &format!("{WORKSPACE} --all-targets"))
            .then(&clippy(&format!("{WORKSPACE} --test *"))),
        Step::new("doc", Lints, doc).env("RUSTDOCFLAGS", "-D warnings"),
        fuzz_lints("fuzz", Lints, "--target-dir target"),
        Step::clippy("clippy-sim", SimulationLints, &format!("{simulated} --all-targets")),
        fuzz_lints("fuzz-sim", SimulationLints, &simulated_targets).part_of(&["fuzz"]),
        Step::new("patches", SimulationLints, "sim bugs --check"),
        Step::clippy("clippy-loom", Loom, LOOM),
        Step::clippy(
            "clippy-async",
            Async,
            &format!("{ASYNC} --workspace --all-targets {async_features}"),
        ),
    ]
}

/// The tests that read the manual, and those that install or build other programs.
fn tools(packages: &[Package]) -> Vec<Step> {
    let step = |name, programs: &[&str], filter| filtered(name, Tools, programs, filter);
    let mut programs = test_program_names(packages);
    programs.retain(|program| *program != "source");

    vec![
        filtered("manual", Tests, &programs, MANUAL_TESTS).part_of(&["processes"]),
        step("clients", &["real_clients"], CLIENT_TESTS)
            .env("WITHOUT_RUST_CLIENTS", "1")
            .part_of(&["processes"]),
        step("clients-sample", &["real_clients"], "--ignored benchmark:: secure::standalone_")
            .env("WITHOUT_RUST_CLIENTS", "1")
            .evidence(Evidence::PassedTests(2)),
        step("tools", &["operations"], "--ignored monitoring:: --skip scripts_pass_")
            .part_of(&["processes"]),
        step("reports", &["harness", "programs"], "--ignored chromium_")
            .part_of(&["processes", "tools"]),
        step("scripts", &programs, "--ignored scripts_pass_").part_of(&["processes", "tools"]),
        step(
            "unmodified",
            &["servers"],
            "--include-ignored --skip long_ --skip headline:: --skip stacks:: --skip manual_",
        ),
        step("headline", &["servers"], "--ignored headline::")
            .evidence(Evidence::PassedTests(4))
            .part_of(&["unmodified"]),
        step("runners", &["programs"], "--ignored runners:: java_race_ races::goroutines::")
            .evidence(Evidence::PassedTests(4)),
        step("flaky", &["programs"], "--ignored ::runner_ --skip runners::")
            .evidence(Evidence::PassedTests(10)),
        step("agreement", &["programs"], "--ignored agreement::few_")
            .evidence(Evidence::PassedTests(1)),
        // Last in their lane, because they run what the other lanes build.
        step("engines", &["verification"], "--skip regressions")
            .part_of(&["processes", "commands"]),
        step("commands", &["walkthrough"], "--ignored engine_").part_of(&["processes"]),
    ]
}

/// The engines that need compiler flags.
fn engines() -> Vec<Step> {
    let others = [&[MANUAL_TESTS, SHARD_TESTS][..], &SWEEP_TESTS].concat().join(" --skip ");
    let async_tests = format!("{ASYNC} --tests --no-default-features");
    vec![
        Step::new("mix", Simulation, "sim"),
        simulation_tests("simulation", &format!("--skip {others}")),
        simulation_tests("sweep-tests", &format!("{SHARD_TESTS} --skip {MANUAL_TESTS}"))
            .part_of(&["simulation"]),
        simulation_tests("manual-sim", MANUAL_TESTS).part_of(&[
            "simulation",
            "sweep-tests",
            "manual",
        ]),
        model_tests("model", "--skip large_models"),
        Step::new("model-command", Simulation, "model put-get session").part_of(&["model"]),
        loom("loom", "loom"),
        libfuzzer(),
        Step::tests("async", Async, &async_tests),
    ]
}

/// The checks that repeat another at a larger size, and those that need a build of their own.
fn long_tier() -> Vec<Step> {
    let sweep = |name, command| Step::new(name, Simulation, command);
    let tests = |name, args: &str| Step::tests(name, Last, args);
    let ignored = |name, program: &str, filter: &str| {
        tests(name, &format!("{OPTIMIZED} --test {program} -- --ignored --nocapture {filter}"))
    };
    let doc =
        format!("doc --quiet --no-deps --config {MADSIM} --target-dir target/sim {SIMULATED}");
    let third_party = format!(
        "{OPTIMIZED} --test servers --test programs -- --ignored long_ --skip found_bugs:: --skip ::long_runner_"
    );
    let package = "package --quiet --allow-dirty -p harness -p hooks -p programs -p sim-engine -p sim-flaky -p sim-history -p sim-image -p sim-linux";

    vec![
        simulation_tests("sweep-levels", &SWEEP_TESTS.join(" "))
            .part_of(&["simulation", "sweep-tests"]),
        simulation_tests("campaigns-sim", "--ignored campaign")
            .part_of(&["simulation", "campaigns"]),
        model_tests("model-large", "large_models").part_of(&["model"]),
        // The mix has the seeds below 240.
        sweep("sweep", "sim --from 240 --seeds 760"),
        sweep("focused", "sim --focused --seeds 4000"),
        sweep("servers", "sim --world full --seeds 400"),
        Step::new("bugs", Simulation, "sim bugs --quick"),
        loom("loom-deep", "loom").env("LOOM_DEEP", "1"),
        filtered("clients-rust", Last, &["real_clients"], CLIENT_TESTS)
            .part_of(&["processes", "clients"]),
        tests("campaigns", &format!("{OPTIMIZED} --test * -- --ignored campaign"))
            .part_of(&["processes"]),
        tests("campaigns-unit", &format!("{OPTIMIZED} --lib -- --ignored campaign"))
            .part_of(&["unit", "campaigns"]),
        // `simulation` replays them too, but not through the command line.
        tests("regressions", &format!("{OPTIMIZED} --test verification -- regressions"))
            .part_of(&["processes", "commands", "engines"]),
        ignored("benchmarks", "walkthrough", "benchmark_").part_of(&["processes", "commands"]),
        ignored("bug-commands", "walkthrough", "planted_").part_of(&["processes", "commands"]),
        // `clippy-loom` has the same features, and `doc` the same crates, with other flags.
        Step::clippy("clippy-core", Lints, "-p kv --no-default-features"),
        // For one small target each, these two check all the crates of `programs` again.
        fuzz_lints("fuzz-readers", Lints, "--target-dir target --features programs --bin readers")
            .part_of(&["fuzz"]),
        Step::clippy("clippy-async-programs", Async, &format!("{ASYNC} --all-targets"))
            .part_of(&["clippy-async"]),
        // Editors build the simulation without its flag.
        Step::clippy("clippy-workspace", Lints, "--workspace --all-targets"),
        Step::new("doc-sim", SimulationLints, &doc).env("RUSTDOCFLAGS", "-D warnings --cfg madsim"),
        // The other steps give each package the features that its neighbors enable.
        Step::new("standalone", Last, "check --quiet -p kv")
            .then("check --quiet -p harness --tests --examples"),
        Step::new("package", Last, package),
        ignored("deb", "operations", "packaging::debian::"),
        ignored("wheel", "operations", "packaged_"),
        ignored("manifests", "operations", "::manifests_"),
        ignored("slurm", "operations", "packaging::sweeps::slurm::"),
        ignored("upgrade", "compatibility", "upgrade::"),
        tests("third-party", &third_party).part_of(&["unmodified"]),
        ignored("found-bugs", "servers", "found_bugs::").part_of(&["unmodified"]),
        ignored("stacks", "servers", "stacks::"),
        ignored("images", "programs", "images::"),
        ignored("gdb", "programs", "gdb::"),
        ignored("aged", "programs", "background::"),
        ignored("cpython", "programs", "cpython::"),
        ignored("suites", "programs", "suites::"),
        ignored("flaky-samples", "programs", "::sample_of_"),
        ignored("flaky-runners", "programs", "::long_runner_ _of_a_jvm_"),
        ignored("flaky-verdicts", "programs", "flaky::verdicts::"),
        ignored("agreement-all", "programs", "agreement::all_").part_of(&["agreement"]),
        tests("async-libs", &format!("{ASYNC} --tests -- raft:: grpc:: libraries::"))
            .part_of(&["async"]),
        ignored("tokio-newest", "compatibility", "newest_tokio::"),
        tests("async-flag", "-p harness --features async --lib service::"),
    ]
}

#[cfg(test)]
mod tests;
