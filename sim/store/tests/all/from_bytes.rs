//! Scenarios decoded from fuzzer input: they have every kind of the simulation, and the store's guarantees hold in them.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngSeed},
};
use sim::{
    commands::fuzz,
    generate::{self, Fixed, dense, focus, unfair},
    scenario::{Action, ChangeName, Drill, Plan, Storage, World, conditional::ConditionalOp},
};
use sim_engine::{FaultName, Random};
use strum::{VariantArray as _, VariantNames as _};

#[test]
fn plans_from_arbitrary_bytes_are_valid_and_pass() {
    check_arbitrary_plans(20);
}

#[test]
#[ignore = "repeats a test at a larger size; run by `cargo verify --long`"]
fn arbitrary_plan_campaign_passes() {
    check_arbitrary_plans(300);
}

fn check_arbitrary_plans(cases: u32) {
    let config = Config {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(15),
        ..Config::default()
    };
    proptest!(config, |(input in vec(any::<u8>(), 0..300))| {
        let plan = fuzz::plan(&input);
        prop_assert!(plan.check().is_ok());
        prop_assert_eq!(unfair(&plan), None);
        prop_assert_eq!(plan.cluster.world.run_plan(&plan, false).violation, None);
    });
}

fn random_input(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random::new(seed, "input");
    (0..length).map(|_| random.random_range(0..256_u32) as u8).collect()
}

#[test]
fn fuzz_corpus_files_pass_their_targets() {
    let corpora = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
    for (name, target) in sim::commands::fuzz::TARGETS {
        let dir = corpora.join(name);
        let mut files: Vec<_> =
            fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        assert!(!files.is_empty(), "{} is empty", dir.display());
        for file in files {
            println!("{}", file.display());
            target(&fs::read(&file).unwrap());
        }
    }
}

fn cluster_corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/cluster")
}

/// Returns the kinds of a plan: its drill and storage, and the variants, fields and conditional commands in its text.
fn kinds(plan: &Plan) -> BTreeSet<String> {
    let text = plan.text().replace("\\\\", "").replace("\\\"", "");
    let words = text
        .split('"')
        .step_by(2)
        .flat_map(|code| code.split(|c: char| !c.is_alphabetic() && c != '_'));
    // In the text, these two have the names of ordinary actions.
    let commands = plan.operations.iter().filter_map(|operation| match &operation.action {
        Action::Conditional(_, ConditionalOp::Delete) => Some("conditional delete"),
        Action::Put(key, ..) if key.starts_with("conditional:") => Some("put beside commands"),
        _ => None,
    });
    let tuning = &plan.cluster.tuning;
    let settings =
        plan.cluster.drill.map(<&str>::from).into_iter().chain([tuning.server.storage.into()]);
    words
        .chain(commands)
        .chain(settings)
        .chain(tuning.knobs.keys().map(String::as_str))
        .map(String::from)
        .collect()
}

/// Fails if the simulation gains a kind that the fuzzer lacks, or if a change of the generators outdates the corpus.
#[test]
#[cfg_attr(not(madsim), ignore = "full servers need madsim")]
fn cluster_corpus_has_every_kind_of_the_simulation() {
    let mut missing: BTreeSet<_> =
        FaultName::BASIC.iter().map(|name| format!("{name:?}")).collect();
    missing.extend(ChangeName::VARIANTS.iter().map(|name| format!("{name:?}")));
    missing.extend([Drill::VARIANTS, Storage::VARIANTS].concat().into_iter().map(String::from));
    for seed in 0..200 {
        for scenario in [
            generate::scenario(seed, &Fixed::default()),
            focus::scenario(seed),
            dense::scenario(seed),
        ] {
            missing.extend(kinds(&World::Full.fit(scenario.clone()).into()));
            missing.extend(kinds(&sim_engine::low_level::aimed::plan(scenario)));
        }
    }
    for entry in fs::read_dir(cluster_corpus()).unwrap() {
        missing = &missing - &kinds(&fuzz::plan(&fs::read(entry.unwrap().path()).unwrap()));
    }
    assert!(
        missing.is_empty(),
        "{missing:?}; docs/design/verification.md describes how to renew the corpus"
    );
}

/// Covers the kinds and the counters of many inputs with a few, by the greedy algorithm for set cover.
#[test]
#[ignore = "rewrites the corpus"]
fn renew_cluster_corpus() {
    let measure = |seed: u64| {
        let input = random_input(seed, 8 * (1 + seed as usize % 3));
        let plan = fuzz::plan(&input);
        let verdict = std::thread::scope(|scope| {
            scope.spawn(|| plan.cluster.world.run_plan(&plan, false)).join().unwrap()
        });
        assert_eq!(verdict.violation, None, "{input:?}");
        (input, BTreeSet::from_iter(verdict.tally.names().chain(kinds(&plan))))
    };
    let mut candidates = Vec::from_iter((0..3_000).map(measure));
    fs::remove_dir_all(cluster_corpus()).unwrap();
    fs::create_dir(cluster_corpus()).unwrap();
    for number in 0.. {
        candidates.retain(|(_, features)| !features.is_empty());
        let Some((input, covered)) = candidates.iter().max_by_key(|it| it.1.len()).cloned() else {
            break;
        };
        fs::write(cluster_corpus().join(format!("{number:02}")), input).unwrap();
        for (_, features) in candidates.iter_mut() {
            *features = &*features - &covered;
        }
    }
}
