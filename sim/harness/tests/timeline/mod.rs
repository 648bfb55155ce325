//! Tests of the HTML report: its data, its behavior in headless Chromium, and the static checks of its scripts.

pub(crate) mod roles;
pub(crate) mod store;
mod tools;

use std::fs;

use harness::{
    Violation,
    low_level::{
        log::StoryEvent,
        run::run,
        story::timeline::{MAX_ITEMS, html},
    },
};
use serde_json::{Value, json};
use store::{Store, lost_write};

/// A key that would run a script, or break the page, if it were ever parsed as markup or taken for a placeholder.
const HOSTILE: &str = "</script><img src=x onerror=alert(1)><!--<script>/* run */&amp;";

fn page(nodes: u32, earlier: u64, key: &str) -> String {
    let (scenario, verdict) = lost_write(nodes, earlier, key);
    html(&scenario, &verdict)
}

fn cycle_page(size: usize, key: &str) -> String {
    html(&roles::scenario(), &roles::cyclic(size, key))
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
    let plain = page(3, 1, "a");
    let hostile = page(3, 1, HOSTILE);
    assert_eq!(hostile.matches('<').count(), plain.matches('<').count());
    assert_eq!(embedded(&hostile)["violation"]["key"], HOSTILE);
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn run_over_the_limit_keeps_operations_and_the_violation() {
    let run = embedded(&page(100, 220, "a"));
    assert_eq!(run["items"].as_array().unwrap().len(), MAX_ITEMS);
    assert!(run["omitted"].as_u64().unwrap() > 1_000);
    let operations = fields(&run, &json!({"kind": "operation"}), "state");
    assert_eq!(operations.as_array().unwrap().len(), 222);
    assert_eq!(fields(&run, &json!({"kind": "violation"}), "label"), json!(["Durability"]));
}

#[test]
fn node_names_replace_numbers_in_texts_but_not_in_keys() {
    let run = embedded(&html(&roles::scenario(), &roles::eventful()));
    let of = |kind, field| fields(&run, &json!({"kind": kind}), field);

    assert_eq!(run["names"], json!(["bucket", "broker1", "broker2", "client1"]));
    assert_eq!(run["violation"]["what"], "broker2 lost \"n2\"");
    assert_eq!(of("fault", "start")[0]["text"], "broker1 paused");
    assert_eq!(of("message", "end")[0]["text"], "client1 → bucket  \"n2\"");
    assert_eq!(of("status", "label"), json!(["follows broker1"]));
    assert_eq!(of("operation", "key"), json!(["n2", "n2", "n2"]));
}

#[test]
fn client_host_has_its_operations_on_its_own_lane() {
    let run = embedded(&html(&roles::scenario(), &roles::eventful()));
    let of = |field| fields(&run, &json!({"kind": "operation"}), field);

    assert_eq!(of("lanes"), json!([["n4"], ["c1", "n2"], ["n4"]]));
    assert_eq!(of("start")[0]["text"], "op 0  client1: Put(\"n2\", 7)");
    assert_eq!(of("start")[2]["text"], "op 2  client1, for the audit: Get(\"n2\")");
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn directives_survive_the_item_limit() {
    let mut events =
        vec![StoryEvent::Said("admin", "a".into()), StoryEvent::Said("script", "b".into())];
    events.extend((0..MAX_ITEMS).map(|_| StoryEvent::Said("log", "noise".into())));
    let verdict = roles::failed(Violation::new("lost", "by this test"), events);

    let run = embedded(&html(&roles::scenario(), &verdict));
    assert_eq!(run["omitted"], 3);
    assert_eq!(run["items"][0]["start"]["text"], "admin: a");
    assert_eq!(run["items"][1]["start"]["text"], "script: b");
}

#[test]
fn cycle_has_the_request_and_response_of_each_operation() {
    let run = embedded(&cycle_page(2, "a"));

    let first =
        json!({"index": 0, "order": 1, "request": "Put(\"a\", 0)", "response": "ok Some(7)"});
    let second =
        json!({"index": 1, "order": 3, "request": "Put(\"a\", 1)", "response": "ok Some(7)"});
    let edges = json!([
        {"from": first, "to": second, "kind": "ww"},
        {"from": second, "to": first, "kind": "rw"},
    ]);
    assert_eq!(run["cycle"], json!({"edges": edges, "omitted": 0}));
    assert_eq!(embedded(&cycle_page(130, "a"))["cycle"]["omitted"], 30);
}

#[test]
fn run_without_names_or_a_cycle_embeds_neither() {
    let run = embedded(&page(3, 1, "a"));
    assert_eq!(run.get("names"), None);
    assert_eq!(run.get("cycle"), None);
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
        ("roles", html(&roles::scenario(), &roles::eventful())),
        ("cycle-2", cycle_page(2, "a")),
        ("cycle-3", cycle_page(3, HOSTILE)),
        ("cycle-7", cycle_page(7, "a")),
        ("cycle-12", cycle_page(12, HOSTILE)),
        ("cycle-130", cycle_page(130, "a")),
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
