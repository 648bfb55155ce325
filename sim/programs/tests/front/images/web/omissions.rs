//! The requests and the ports that a web load leaves out.

use super::{NOTES, assert_contains, endpoint, run, with_compose, with_server};
use crate::front::scenario::Scenario;

const REPLAY: &str = "replay test.toml scenario.ron";
const PORT: &str = r#"(role: "web", port: 80)"#;
const ROLE: &str = "compose = 'compose.yaml'\n[[role]]\nname = 'web'\ninitialize = false\n";

/// Returns the text of a scenario whose only node has the role `web`.
fn of_web(scenario: &Scenario) -> String {
    scenario.text().replace(r#"name: "node""#, r#"name: "web""#)
}

#[test]
fn requests_that_are_not_sent_are_omissions() {
    let Some(directory) = with_server("plain", &endpoint(NOTES)) else { return };
    let notes = format!(r#"(at: {PORT}, created_by: "POST /notes", read_at: "/notes/{{id}}")"#);
    let scenario = Scenario::of_one_node()
        .request(1_000, 1, &format!(r#"Get({PORT}, "/gone")"#))
        .request(1_100, 1, &format!("Create({notes}, 7100001)"))
        .request(1_200, 1, &format!("Read({notes}, 7100002)"));
    directory.write("scenario.ron", of_web(&scenario));

    let story = run(&directory, REPLAY).exits_with(2).stdout;
    assert_contains(&story, "but 2 parts of the scenario did NOT HAPPEN");
    assert_contains(&story, "GET web:80/gone: the test has no such operation, or no such route");
    assert_contains(&story, "1 of 3 requests: an earlier request has failed");
}

#[test]
fn skipped_requests_are_no_successes() {
    let list = NOTES.replace(r#"read = "/notes/{id}""#, r#"read = "/notes""#);
    let keys = endpoint(&list.replace("delete", "# delete"));
    let Some(directory) = with_server("paged", &keys) else { return };
    directory.edit("test.toml", "requests = 12", "requests = 30");

    // The list shows eight items, so further creates are skipped.
    let diagnosis = run(&directory, "doctor test.toml").exits_with(0).stdout;
    assert_contains(&diagnosis, r#"operation "create": 8 of 8"#);
}

#[test]
fn broken_login_leaves_no_verdict() {
    let Some(directory) = with_server("documented guarded sessionless", "") else { return };
    run(&directory, "run test.toml --seeds 1")
        .assert_error("leaves out web:80: all behind the login");
}

#[test]
fn ports_without_a_load_are_not_checked() {
    let services = "services: {web: {<<: *small, ports: ['8001-8018:8001-8018']}}";
    let Some(directory) = with_compose(services) else { return };
    let check = "[[check]]\nname = 'true'\ncommand = ['true']";
    directory.write("test.toml", format!("default_load = true\n{ROLE}{check}"));

    let summary = run(&directory, "run test.toml --seeds 1 --verbose").exits_with(0).stdout;
    assert_contains(&summary, "leaves out web:8017, web:8018, as it tries only 16 published ports");
    assert_contains(&summary, "leaves out web:8001, on which nothing listens");
}

#[test]
fn replay_explores_on_the_date_of_its_scenario() {
    let start =
        "busybox date | busybox grep -q 2031 && busybox nc -ll -p 80 -e echo; exec sleep infinity";
    let services =
        format!("services: {{web: {{<<: *small, ports: ['80'], command: [sh, -c, '{start}']}}}}");
    let Some(directory) = with_compose(&services) else { return };
    directory.write("test.toml", ROLE);

    let scenario = Scenario::of_one_node().cluster(r#"date: Some("2031-06-01")"#).request(
        1_000,
        1,
        &format!("Connect({PORT})"),
    );
    directory.write("scenario.ron", of_web(&scenario));
    run(&directory, REPLAY).assert_passes_with("all properties held");
}
