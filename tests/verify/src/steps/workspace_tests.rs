//! The steps of the tests that need no compiler flags. The manifests decide their tiers: what plain `cargo test` runs is the
//! group `quick` of the default tier, and the rest is in `--all`.

use crate::{
    packages::{Kind, Membership, Package, Target},
    step::{Lane, Step, Tier},
};

/// The packages that are tested with `--cfg madsim`.
pub const SIMULATED_PACKAGES: [&str; 3] = ["sim", "pipes", "model"];

/// Selects the other packages. It gives the default members the same features as plain `cargo test` does.
pub const WORKSPACE: &str = "--workspace --exclude sim --exclude pipes --exclude model";
/// The same, with the store and the harness optimized.
pub const OPTIMIZED: &str =
    "--config .cargo/optimized.toml --workspace --exclude sim --exclude pipes --exclude model";

/// The tests that read the manual. They have their own steps, so that `--only manual` checks an edit to a page.
pub const MANUAL_TESTS: &str = "manual_";
/// The tests that are ignored only to keep plain `cargo test` quick and quiet.
const SLOW_TESTS: &str = "--ignored --skip campaign --skip chromium_ --skip scripts_pass_";

/// The tests of `programs` that its own step leaves to `programs-rest`.
const REST_OF_PROGRAMS: [&str; 10] = [
    "front::applications::",
    "front::background::",
    "front::gdb::",
    "front::images::",
    "front::prefix_cache::",
    "front::races::",
    "front::runners::",
    "front::search::",
    "front::start_up::",
    "front::travel::",
];

/// The test programs that need no step of their name, because other steps select all their tests.
const DIVIDED_TEST_PROGRAMS: [&str; 6] =
    ["source", "real_clients", "real_nodes", "samples", "servers", "verification"];

/// Returns the steps of both tiers.
pub fn all(packages: &[Package]) -> Vec<Step> {
    let mut steps: Vec<_> = members(packages).filter_map(unit_tests).collect();
    for (package, program) in test_programs(packages) {
        if !DIVIDED_TEST_PROGRAMS.contains(&program.name.as_str()) {
            steps.push(test_program(package, program));
        }
    }

    steps.extend(samples());
    steps.extend(slow_tests().map(|step| Step { tier: Tier::All, ..step }));
    steps
}

fn members(packages: &[Package]) -> impl Iterator<Item = &Package> {
    packages.iter().filter(|package| {
        package.membership != Membership::OtherWorkspace
            && !SIMULATED_PACKAGES.contains(&package.name.as_str())
    })
}

fn test_programs(packages: &[Package]) -> impl Iterator<Item = (&Package, &Target)> {
    let targets = members(packages)
        .flat_map(|package| package.targets.iter().map(move |target| (package, target)));
    // loom's program is empty without its flag.
    targets.filter(|(_, target)| target.kind == Kind::Test && target.name != "interleavings")
}

pub fn test_program_names(packages: &[Package]) -> Vec<&str> {
    test_programs(packages).map(|(_, program)| program.name.as_str()).collect()
}

/// Returns a step that runs the tests that a filter selects from some test programs, with optimization.
pub fn filtered(name: &str, lane: Lane, programs: &[&str], filter: &str) -> Step {
    let targets: Vec<_> = programs.iter().map(|program| format!("--test {program}")).collect();
    let args = format!("{OPTIMIZED} {} -- {filter}", targets.join(" "));
    Step { build: OPTIMIZED, targets, ..Step::tests(name, lane, &args) }
}

/// Like [`filtered`], for one program in the build of plain `cargo test`.
fn quick(name: &str, lane: Lane, program: &str, filter: &str) -> Step {
    let target = format!("--test {program}");
    let args = format!("{target} -- {filter}");

    let step = Step::tests(name, lane, &args);
    Step { targets: vec![target], ..step }.part_of(&["quick", "processes"])
}

/// Returns the step for the unit tests of a package, if it has any.
fn unit_tests(package: &Package) -> Option<Step> {
    let Package { name, targets, membership, .. } = package;
    let argument = |target: &Target| match target.kind {
        Kind::Library => Some("--lib".into()),
        Kind::Binary => Some(format!("--bin {}", target.name)),
        Kind::Test | Kind::Other => None,
    };
    let targets: Vec<_> =
        targets.iter().filter(|target| target.is_tested).filter_map(argument).collect();
    if targets.is_empty() {
        return None;
    }

    let (tier, build, part_of): (_, _, &[_]) = match membership {
        Membership::Default => (Tier::Default, "", &["quick", "unit"]),
        _ => (Tier::All, WORKSPACE, &["unit"]),
    };

    let runner = format!("target.'cfg(all())'.runner=['tests/verify/only-package.sh','{name}']");
    let args = format!("{build} {} --config {runner}", targets.join(" "));
    let step = Step::tests(&format!("unit-{name}"), Lane::Tests, &args);
    Some(Step { tier, build, targets, part_of, ..step })
}

fn test_program(package: &Package, program: &Target) -> Step {
    let name = format!("test-{}", program.name.replace('_', "-"));
    let mut filter = format!("--skip {MANUAL_TESTS}");
    if program.name == "programs" {
        filter.extend(REST_OF_PROGRAMS.map(|module| format!(" --skip {module}")));
    }
    if package.membership == Membership::Default && program.is_tested {
        return quick(&name, Lane::Tests, &program.name, &filter);
    }

    let step = filtered(&name, Lane::Tests, &[&program.name], &filter);
    Step { tier: Tier::All, ..step }.part_of(&["processes"])
}

/// The rest of plain `cargo test`.
fn samples() -> [Step; 4] {
    let engine = |name, filter| quick(name, Lane::Last, "samples", filter);
    [
        quick("real-nodes", Lane::Tests, "real_nodes", ""),
        engine("mix-sample", "engine_simulation"),
        engine("model-sample", "engine_model"),
        engine("loom-sample", "engine_loom"),
    ]
}

fn slow_tests() -> [Step; 5] {
    let of_program = |name, program| filtered(name, Lane::Tests, &[program], SLOW_TESTS);
    // To optimize the unit tests would take longer than to run them as they are.
    let unit_tests = format!("--lib -- {SLOW_TESTS}");
    let rest = format!("{} --skip {MANUAL_TESTS}", REST_OF_PROGRAMS.join(" "));
    [
        Step::tests("slow-unit", Lane::Tests, &unit_tests).part_of(&[
            "unit",
            "unit-kv",
            "unit-harness",
            "unit-programs",
            "unit-sim-engine",
            "unit-sim-flaky",
            "unit-sim-history",
            "unit-sim-image",
            "unit-sim-linux",
        ]),
        Step::tests("doctest", Lane::Tests, "--doc"),
        of_program("slow-harness", "harness").part_of(&["processes", "test-harness"]),
        of_program("slow-corpora", "corpora").part_of(&["processes", "test-corpora"]),
        filtered("programs-rest", Lane::Tests, &["programs"], &rest)
            .part_of(&["processes", "test-programs"]),
    ]
}
