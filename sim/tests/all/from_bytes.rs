//! Scenarios decoded from fuzzer input: most inputs decode, and the store's guarantees hold in them.

use std::{cell::Cell, fs, path::Path};

use proptest::{
    collection::vec,
    prelude::any,
    test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner},
};
use sim::{commands::fuzz, generate::from_bytes, runner::nodes::run_caught};

/// proptest shrinks a failing input, which is then saved as a scenario file like any other failure.
#[test]
fn scenarios_from_arbitrary_bytes_pass() {
    let rng_seed = RngSeed::Fixed(15);
    let config = Config { cases: 300, failure_persistence: None, rng_seed, ..Config::default() };
    let decoded = Cell::new(0);
    let result = TestRunner::new(config).run(&vec(any::<u8>(), 1..600), |input| {
        let Some(scenario) = from_bytes::scenario(&input) else { return Ok(()) };
        decoded.set(decoded.get() + 1);
        let violation = run_caught(&scenario, false).violation;
        violation.map_or(Ok(()), |failure| Err(TestCaseError::fail(failure.to_string())))
    });
    match result {
        Ok(()) => {
            assert!(decoded.get() > 150, "{} of 300 inputs decoded to scenarios", decoded.get())
        }
        Err(TestError::Fail(_, input)) => fuzz::cluster(&input),
        Err(abort) => panic!("{abort}"),
    }
}

#[test]
fn fuzz_corpus_files_pass_their_targets() {
    let corpora = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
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

/// Corpus entries that run no operations give the fuzzer no cluster coverage.
#[test]
fn cluster_corpus_decodes_to_nonempty_scenarios() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus/cluster");
    for entry in fs::read_dir(corpus).unwrap() {
        let file = entry.unwrap().path();
        let scenario = from_bytes::scenario(&fs::read(&file).unwrap());
        assert!(scenario.is_some_and(|scenario| !scenario.operations.is_empty()), "{file:?}");
    }
}
