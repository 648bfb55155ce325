//! Tests of the HTML report: its data, its behavior in headless Chromium, and the static checks of its scripts.

mod store;
mod tools;

use std::fs;

use harness::{
    run::run,
    story::timeline::{MAX_ITEMS, html},
};
use serde_json::{Value, json};
use store::{Store, lost_write};

/// A key that would run a script, or break the page, if it were ever parsed as markup or taken for a placeholder.
const HOSTILE: &str = "</script><img src=x onerror=alert(1)><!--<script>/* run */&amp;";

fn page(nodes: u32, earlier: u64, key: &str) -> String {
    let (scenario, verdict) = lost_write(nodes, earlier, key);
    html(&scenario, &verdict)
}

/// Returns the run that a page embeds.
fn embedded(page: &str) -> Value {
    let (_, rest) = page.split_once(r#"id="run">"#).unwrap();
    serde_json::from_str(rest.split_once("</script>").unwrap().0).unwrap()
}

/// Returns one field of each item that has all the fields of `pattern`.
fn fields(run: &Value, pattern: &Value, field: &str) -> Value {
    let matches = |item: &&Value| pattern.as_object().unwrap().iter().all(|(k, v)| item[k] == *v);
    run["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(matches)
        .map(|item| item[field].clone())
        .collect()
}

#[test]
fn items_show_the_lost_write_and_each_message_fate() {
    let run = embedded(&page(3, 1, "a"));
    let of = |pattern, field| fields(&run, &pattern, field);
    assert_eq!(of(json!({"kind": "write"}), "state"), json!(["ok", "lost"]));
    let marked = json!({"kind": "operation", "relevance": "marked"});
    assert_eq!(of(marked, "lanes"), json!([["c0", "n2"], ["c1", "n3"]]));
    let necessary = json!({"kind": "message", "relevance": "marked"});
    assert_eq!(of(necessary, "state"), json!(["lost", "ok", "duplicate"]));
    assert_eq!(of(json!({"kind": "write"}), "relevance"), json!(["unrelated", "normal"]));
    let unrelated = json!({"kind": "message", "relevance": "unrelated"});
    assert_eq!(of(unrelated, "label"), json!(vec!["Gossip"; 5]));
    assert_eq!(of(json!({"kind": "down"}), "lanes"), json!([["n1"], ["n2"], ["n3"]]));
    assert_eq!(of(json!({"label": "serving a"}), "lanes"), json!([["n2"]]));
    let crash = &of(json!({"kind": "down"}), "start")[0];
    assert_eq!(of(json!({"kind": "status"}), "end")[0]["at"], crash["at"]);
}

#[test]
fn hostile_key_adds_no_markup_to_the_page() {
    let (plain, hostile) = (page(3, 1, "a"), page(3, 1, HOSTILE));
    assert_eq!(hostile.matches('<').count(), plain.matches('<').count());
    assert_eq!(embedded(&hostile)["violation"]["key"], HOSTILE);
}

#[test]
fn run_over_the_limit_keeps_operations_and_the_violation() {
    let run = embedded(&page(100, 220, "a"));
    assert_eq!(run["items"].as_array().unwrap().len(), MAX_ITEMS);
    assert!(run["omitted"].as_u64().unwrap() > 1_000);
    let operations = fields(&run, &json!({"kind": "operation"}), "state");
    assert_eq!(operations.as_array().unwrap().len(), 222);
    assert_eq!(fields(&run, &json!({"kind": "violation"}), "label"), json!(["Durability"]));
}

#[test]
#[ignore = "installs npm packages; run by `cargo verify --all`"]
fn chromium_shows_the_violation_and_the_controls_work() {
    let Some(chromium) = tools::chromium() else { return };
    let Some(directory) = tools::installed() else { return };
    let (mut scenario, _) = lost_write(3, 1, "a");
    let without_text = html(&scenario, &run::<Store>(&scenario, false));
    scenario.faults.clear();
    for (name, page) in [
        ("small", page(3, 1, "a")),
        ("hostile", page(3, 1, HOSTILE)),
        ("large", page(100, 220, "a")),
        ("passing", html(&scenario, &run::<Store>(&scenario, true))),
        ("empty", without_text),
    ] {
        fs::write(directory.join(format!("{name}.html")), page).unwrap();
    }
    tools::node(directory, &["browser.js", chromium.to_str().unwrap(), HOSTILE]);
}

#[test]
#[ignore = "installs npm packages; run by `cargo verify --all`"]
fn scripts_pass_eslint_and_the_type_checker() {
    let Some(directory) = tools::installed() else { return };
    tools::node(directory, &["node_modules/eslint/bin/eslint.js", "--max-warnings=0", "."]);
    tools::node(directory, &["node_modules/typescript/bin/tsc"]);
}
