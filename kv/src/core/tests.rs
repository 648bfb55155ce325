//! The configuration of this crate's property tests.

use proptest::prelude::ProptestConfig;

/// The maximum number of shrink steps for a failure. Proptest's default is four times the number of cases.
const MAX_SHRINK_ITERS: u32 = 100_000;

/// Returns a configuration that runs `cases` cases, unless `PROPTEST_CASES` overrides it.
///
/// A failure prints the minimal failing input, which should become a named test. No seed file is written: a seed yields
/// a different input as soon as a strategy changes, and a generated seed directory is easy to overlook.
pub fn cases(cases: u32) -> ProptestConfig {
    let max_shrink_iters = MAX_SHRINK_ITERS;
    ProptestConfig {
        failure_persistence: None,
        max_shrink_iters,
        ..ProptestConfig::with_cases(cases)
    }
}

/// Returns a configuration that runs the default number of cases.
pub fn default_cases() -> ProptestConfig {
    cases(ProptestConfig::default().cases)
}

#[cfg(test)]
mod persistence {
    use std::path::Path;

    use proptest::{
        prelude::*,
        test_runner::{TestError, TestRunner},
    };

    use super::*;

    #[test]
    fn failure_shrinks_fully_and_writes_no_seed_file() {
        // `proptest!` sets the source file, next to which seeds would be written.
        let config = ProptestConfig { source_file: Some(file!()), ..cases(24) };
        let numbers = prop::collection::vec(100_000u32..1_000_000, 40..60);
        let failed = TestRunner::new(config).run(&numbers, |numbers| {
            prop_assert!(numbers.iter().sum::<u32>() < 4_000_000);
            Ok(())
        });
        let Err(TestError::Fail(_, minimal)) = failed else { panic!("{failed:?}") };
        assert_eq!(minimal.len(), 40, "{minimal:?}");
        assert!(minimal.iter().all(|number| *number == 100_000), "{minimal:?}");
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(!package.join("proptest-regressions").exists());
    }
}
