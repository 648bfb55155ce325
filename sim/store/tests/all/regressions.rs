//! Regression scenarios: one file in `sim/store/regressions` for each bug found, named after the bug.

use std::{fs, io::Write as _, path::Path};

use sim::{
    scenario::{Plan, World},
    system::Store,
};
use sim_engine::low_level::story::story;

#[test]
fn regression_scenarios_pass() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let mut count = 0;
    for entry in fs::read_dir(&dir).unwrap() {
        let path = entry.unwrap().path();
        let scenario = Plan::parse(&fs::read_to_string(&path).unwrap())
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if cfg!(not(madsim)) && scenario.cluster.world == World::Full {
            writeln!(std::io::stderr(), "SKIPPED: {} needs --cfg madsim", path.display())
                .expect("an output");
            continue;
        }
        let verdict = scenario.cluster.world.run_plan(&scenario, true);
        assert!(
            verdict.violation.is_none(),
            "{}\n{}",
            path.display(),
            story::<Store>(&scenario, &verdict, 100)
        );
        count += 1;
    }
    assert!(count > 0, "{} is empty", dir.display());
}
