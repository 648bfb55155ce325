//! Tools, checks and actions, and the sweeps that get no verdict.

use programs::{
    Action, Check, Program,
    operations::{Argument, Operation, OwnOperations},
    protocol::ToolBuilder,
};

use super::command::Directory;

/// A tool that stores each item as an empty file. A read syncs too, or it could show what a killed `add` has left unsynced.
const TOOL: &str = r#"budget.shrink_runs = 20

[[role]]
name = "laptop"
templates."items/" = ""

[workload]
name = "set"
requests = 8

[client.tool]
requests.add = ["sh", "-c", ': > items/$0; sync', "{value}"]
requests.read = ["sh", "-c", 'sync; IFS=,; set -- $(ls -m items); echo "[$*]"']
"#;

/// A check that each item which the history confirms has its file.
const AUDIT: &str = r#"for item in $(sed -n 's/.*"ok".*"value":\([0-9]*\).*/\1/p'); do
    [ -e items/$item ] || { echo "item $item is gone"; exit 1; }
done"#;

#[test]
fn tool_loses_an_item_only_without_its_sync() {
    let Some(directory) = Directory::with_test(TOOL) else { return };
    directory.run("run test.toml --seeds 5").assert_passes_with("were sent");
    directory.run("doctor test.toml").assert_passes_with(r#"such as {"op":"read"} → ["#);

    directory.edit("test.toml", "; sync", "");
    directory.assert_violates("lost element", "added");
}

#[test]
fn power_fails_while_a_command_runs() {
    let text = TOOL.replace("; sync", "; sync; mv items old; sync; mv old items; sync");
    let Some(directory) = Directory::with_test(&text) else { return };
    directory.assert_violates("lost element", "added");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_commands_overlap_only_if_they_may() {
    let text = TOOL.replace(": > items", "mkdir lock && rmdir lock; : > items");
    let text =
        text.replace("templates", "forbidden_logs = ['File exists']\nreliable = true\ntemplates");
    let Some(directory) = Directory::with_test(&text) else { return };
    directory.run("run test.toml --seeds 4").exits_with(0);

    directory.write("test.toml", text + "concurrent = true");
    directory.assert_violates("forbidden log", "cannot create directory");
}

#[test]
fn rust_test_shrinks_to_one_operation_and_the_action_that_loses_it() {
    let Some(directory) = Directory::with_test("") else { return };
    let workload =
        OwnOperations::new([Operation::new("add").argument("value", Argument::unique())]).unwrap();
    let tool =
        ToolBuilder::new().command("add", ["touch", "items/{value}"]).build_for(&workload).unwrap();
    let laptop = Program::idle()
        .file("items/", "")
        .action(Action::command("clean up", ["sh", "-c", "rm -f items/*"]))
        .check(Check::new("no item is lost", ["sh", "-c", AUDIT]).within(Default::default()));

    let sim = programs::cluster().requests(6).workload(workload).directory(directory.path("saved"));
    let sim = sim.role(laptop.running("laptop", 1..=1, tool).reliable());
    let failure = sim.run().unwrap_err();
    assert_eq!(failure.violation.property, "no item is lost", "{failure}");
    assert!(failure.violation.what.ends_with("is gone"), "{failure}");

    let path = failure.scenario.unwrap();
    let scenario = std::fs::read_to_string(&path).unwrap();
    assert_eq!(
        [r#""op": "add""#, "clean up"].map(|it| scenario.matches(it).count()),
        [1, 1],
        "{scenario}"
    );
    assert_eq!(sim.replay(path).unwrap_err().violation, failure.violation);
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_final_reads_and_checks_wait_for_as_long_as_the_file_says() {
    let text =
        TOOL.replace(": > items/$0; sync", "(sleep 200; : > items/$0) &").replace("= 20", "= 0");
    let text = text.replace("templates", "reliable = true\ntemplates");
    let waiting = |limit| {
        text.replace("requests = 8", &format!("requests = 8\nconverges_within = '{limit}'"))
    };
    let checked = |limit| {
        let own =
            text.replace(r#"name = "set""#, "operations = { add.value = 'unique', read = {} }");
        format!("{own}[[check]]\nname = 'stored'\ncommand = ['./audit']\nwithin = '{limit}'")
    };

    for (text, property) in [
        (waiting("5s"), Some("lost element")),
        (waiting("300s"), None),
        (checked("5s"), Some("stored")),
        (checked("300s"), None),
    ] {
        let Some(directory) = Directory::with_test(&text) else { return };
        directory.write_script("audit", AUDIT);
        let verdict = directory.run("run test.toml --seeds 1 --json").json();
        assert_eq!(verdict["violation"]["property"].as_str(), property, "{text}\n{verdict:#}");
    }
}

#[test]
fn history_of_a_check_is_one_that_the_command_check_reads() {
    let text = format!("{TOOL}[[check]]\nname = 'copy'\ncommand = ['sh', '-c', 'cat > history']");
    let Some(directory) = Directory::with_test(&text) else { return };
    directory.run("replay test.toml --seed 0 --files disks").exits_with(0);

    assert!(directory.read("disks/laptop/history").contains(r#""final":true"#));
    directory.run("check disks/laptop/history --workload set").exits_with(0);
}

#[test]
fn operation_or_action_that_never_succeeds_gets_no_verdict() {
    for (text, error) in [
        (
            TOOL.replace(": > items/$0", "echo no such table $0; exit 1"),
            "the operation \"add\" never succeeded",
        ),
        (
            format!("{TOOL}[[action]]\nname = 'back up'\ncommand = ['ls', 'no such table']"),
            "the action \"back up\" never succeeded",
        ),
    ] {
        let Some(directory) = Directory::with_test(&text) else { return };
        directory.run("run test.toml --seeds 2").assert_error(error);
        directory.run("run test.toml --seeds 2").assert_error("no such table");
        directory.run("doctor test.toml").assert_error(error);
    }
}

#[test]
fn client_answers_with_a_violation() {
    let text = r#"role = [{ name = "idle", command = ["sleep", "1000"] }]
workload = { operations.total = {}, requests = 4 }
client.program.command = ["./client"]"#;

    // A name of the harness's own must not turn the failure into an error.
    for (name, property) in [
        ("null", "client check"),
        (r#""a/../b""#, "a/../b"),
        (r#""configuration""#, r#""configuration""#),
    ] {
        let Some(directory) = Directory::with_test(text) else { return };
        let reply = format!(r#"{{"violation": "the total is 999", "property": {name}}}"#);
        directory.write_script("client", &format!("while read -r _; do echo '{reply}'; done"));
        directory.assert_violates(property, "the total is 999");
    }
}
