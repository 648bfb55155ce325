//! The CPU time that `doctor` and a sweep report.

use super::command::Directory;

const TOOL: &str = r#"role = [{ name = "server", command = ["sleep", "1000"] }, { name = "laptop" }]
workload = { operations.ping = {}, requests = 2, warm_up = "1s" }
client.tool = { role = "laptop", requests.ping = ["true"] }
"#;

#[test]
fn doctor_charges_each_role_in_the_phases_in_which_it_runs() {
    let Some(directory) = Directory::with_test(TOOL) else { return };
    let verdict = directory.run("doctor test.toml --json").exits_with(0).json();
    let seconds = |path| verdict.pointer(path).unwrap().as_f64().unwrap();

    assert!(seconds("/costs/roles/server/boot") > 0.0, "{verdict:#}");
    assert!(seconds("/costs/roles/laptop/load") > 0.0, "{verdict:#}");
    assert_eq!(verdict["costs"]["roles"]["laptop"]["boot"], 0.0);
    assert_eq!(verdict["costs"]["advice"], serde_json::json!([]));

    // The sweep's figure has both runs, with their programs.
    assert!(seconds("/costs/total") > seconds("/costs/simulator"), "{verdict:#}");
    assert!((seconds("/cpu_seconds") - 2.0 * seconds("/costs/total")).abs() < 1e-6, "{verdict:#}");
}

#[test]
fn doctor_names_a_shim_and_its_remedy() {
    for program in ["sleep", "true"] {
        let text = TOOL.replace(program, &format!("./shims/{program}"));
        let Some(directory) = Directory::with_test(&text) else { return };
        directory.write_script(&format!("shims/{program}"), &format!("exec {program} \"$@\""));

        let advice = format!("shims/{program} is a version manager's shim");
        directory.run("doctor test.toml").assert_passes_with(&advice);
    }
}
