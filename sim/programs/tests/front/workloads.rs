//! The bank, unique ids and transactions on registers under `run`, each with a bug and with its fix.

use super::command::{Directory, can_run};

/// A client program that holds the state itself.
const CLIENT: &str = r#"
import json, sys
is_broken = sys.argv[1] == "broken"
balances, registers = [0, 0, 0], {}
for number, line in enumerate(sys.stdin):
    request, result = json.loads(line), None
    if request["op"] == "transfer":
        balances[request["from"]] -= request["amount"]
        balances[request["to"]] += request["amount"] - is_broken
    elif request["op"] == "read":
        result = balances
    elif request["op"] == "generate":
        result = f"id-{number % 5 if is_broken else number}"
    else:
        view, result = dict(registers) if is_broken else registers, []
        for access in request["accesses"]:
            if access["op"] == "write":
                view[access["key"]] = access["value"]
            result.append(view.get(access["key"]))
    print(json.dumps({"ok": result}), flush=True)
"#;

fn assert_bug_and_fix(keys: &str, property: &str) {
    if !can_run(&["/usr/bin/python3"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("client.py", CLIENT);
    directory.write("test.toml", format!(r#"role = [{{ name = "idle", command = ["sleep", "999"] }}]
workload = {{ requests = 30, {keys} }}
client.count = 1
client.program = {{ command = ["/usr/bin/python3", "-S", "client.py", "fixed"], files = ["client.py"] }}
budget = {{ shrink_runs = 0, aimed_runs = 0 }}"#));
    directory.run("run test.toml --seeds 1").assert_passes_with("the history of");

    directory.edit("test.toml", "fixed", "broken");
    directory.assert_violates(property, "op ");
}

#[test]
fn bank_finds_a_wrong_total() {
    assert_bug_and_fix(
        "name = 'bank', accounts = 3, total = 0, negative_balances = true",
        "wrong total",
    );
}

#[test]
fn unique_ids_find_a_duplicate() {
    assert_bug_and_fix("name = 'unique-ids'", "duplicate id");
}

#[test]
fn register_transactions_find_a_lost_update() {
    assert_bug_and_fix(
        "name = 'register-transactions', isolation = 'snapshot-isolation'",
        "lost update",
    );
}
