//! Each option that `orrery-sim` recommends is a key of its file.

use std::collections::BTreeSet;

use super::command::Directory;

const TEST: &str = r#"role = [{ name = "node", count = 2 }, { name = "store", command = ["sleep", "999"], reliable = true }]
workload.name = "counter"
workload.requests = 4
budget.shrink_runs = 0
client.tool.role = "node"
client.tool.not_applied_codes = [1]
client.tool.requests.read = ["echo", "0"]
client.tool.requests.increment = ["false"]
"#;

#[test]
fn advice_names_keys_of_the_file() {
    let rejection = "workload.expects_rejection = ['increment']";
    let mut advised = BTreeSet::new();
    for (keys, code) in [
        (format!("{rejection}\nbudget.aimed_runs = 0"), 0),
        (format!("{rejection}\nbudget.linearizability_budget = 1"), 2),
        ("budget.steps = 1".into(), 2),
        ("faults.with = ['flood']".into(), 2),
    ] {
        let Some(directory) = Directory::with_test(&format!("{TEST}{keys}")) else { return };
        let output = directory.run("run test.toml --seeds 1").exits_with(code);
        advised.extend(
            (output.stdout + &output.stderr).split('`').skip(1).step_by(2).map(String::from),
        );
    }

    for key in
        ["faults.with", "count", "budget.steps", "expects_rejection", "linearizability_budget"]
    {
        assert!(advised.contains(key), "{key} is not in {advised:?}");
    }

    let schema = include_str!("../../src/config/schema.rs");
    for key in advised.iter().flat_map(|path| path.split('.')) {
        assert!(schema.contains(&format!("pub(super) {key}: ")), "the file has no key `{key}`");
    }
}
