//! The definition, the generation and the encoding of a user's own operations.

use std::collections::BTreeSet;

use harness::{Random, workload::Workload};
use programs::{
    operations::{Argument, NamedWorkload, Operation, OwnOperations},
    protocol::{Exchange, HttpBuilder, HttpRequest, Protocol},
};
use serde_json::json;

use super::command::Directory;

#[test]
fn generator_follows_weights_ranges_and_earlier_values() {
    let workload = OwnOperations::new([
        Operation::new("order")
            .argument("id", Argument::unique())
            .argument("size", Argument::range(-1..=1))
            .weight(3),
        Operation::new("cancel")
            .argument("id", Argument::used("order", "id"))
            .argument("any", Argument::range(i64::MIN..=i64::MAX)),
        Operation::new("list").weight(0).final_read(),
    ])
    .unwrap();

    let random = &mut Random::new(1, "test");
    let mut requests = Vec::new();
    let mut ids = BTreeSet::new();
    let mut sizes = BTreeSet::new();
    for unique in 1..=1_000 {
        let request = workload.next_request_after(&mut requests.iter().rev(), random, unique);
        let call = json!(OwnOperations::call(&request));
        assert_eq!(ids.insert(call["id"].as_u64().unwrap()), call["op"] == "order", "{call}");
        sizes.extend(call["size"].as_i64());
        requests.push(request);
    }

    assert!((700..800).contains(&ids.len()), "{}", ids.len());
    assert_eq!(sizes, [-1, 0, 1].into());
    assert_eq!(format!("{:?}", workload.final_requests()), "[list()]");
}

#[test]
fn value_is_encoded_for_its_place() {
    let operation = Operation::new("put").argument("text", Argument::choice(["a/ &\"\r\né"]));
    let workload = OwnOperations::new([operation]).unwrap();
    let request = workload.next_request(&mut Random::new(1, "test"), 1);

    let plain = || HttpRequest::new("PUT", "/");
    let form = plain().header("Content-Type", "application/x-www-form-urlencoded");
    for (template, expected) in [
        (HttpRequest::new("PUT", "/{text}"), "PUT /a%2F%20%26%22%0D%0A%C3%A9 HTTP"),
        (plain().header("Key", "{text}"), "Key: a/ &\"%0D%0A%C3%A9\r\n"),
        (
            plain().body(r#"{"\"": {text}, "b": "<{text}>"}"#),
            r#"{"\"": "a/ &\"\r\né", "b": "<a/ &\"\r\né>"}"#,
        ),
        (plain().body("[{text}]"), "Content-Type: application/json"),
        (form.body("a={text}"), "a=a%2F%20%26"),
        (plain().body("{text}"), "\r\n\r\na/ &\"\r\né"),
    ] {
        let protocol = HttpBuilder::new().request("put", template).build_for(&workload).unwrap();
        let sent = String::from_utf8(protocol.encode(&Exchange::new(&request)).unwrap()).unwrap();
        assert!(sent.contains(expected), "{sent}");
    }
}

const TEST: &str = r#"role = [{ name = "laptop" }]
[workload]
operations.say = { text = ['$(id); {name} *'] }
[client.tool]
requests.say = ["echo", "{text}"]
"#;

#[test]
fn value_reaches_a_tool_as_it_is() {
    let Some(directory) = Directory::with_test(TEST) else { return };
    directory.run("doctor test.toml").assert_passes_with(r#"→ "$(id); {name} *""#);
}

#[test]
fn mistake_in_an_operation_is_reported_with_its_line() {
    let values = "['$(id); {name} *']";
    for (from, to, error) in [
        (values, "[5, 1]", ":3: the operation `say`: `text`: the range ends before"),
        (values, "[]", "no value to choose"),
        (values, "'uniqe'", ":3: `text`: expected a range"),
        (values, "{ used = 'say.text' }", "`used` has a cycle"),
        (values, "{ used = 'say.txet' }", "did you mean `text`?"),
        ("text =", "ok =", "cannot be named"),
        ("text =", "weight = -1, text =", "whole number"),
        ("[workload]", "[workload]\nfinal_reads = ['say']", "cannot have arguments"),
        ("[workload]", "[workload]\nname = 'set'", "either a `name` or"),
        (
            r#""echo", "{text}""#,
            r#""sh", "-ec", "echo {text}""#,
            ":5: the request of `say`: a shell would",
        ),
    ] {
        let Some(directory) = Directory::with_test(&TEST.replace(from, to)) else { return };
        directory.run("run test.toml --seeds 1").assert_error(error);
    }
}

#[test]
fn tool_may_be_slow_and_verbose_and_keeps_its_text() {
    let text = TEST
        .replace(r#""echo", "{text}""#, r#""sh", "-c", "sleep 2; seq 110000 >&2; echo 12345e6""#);
    let Some(directory) =
        Directory::with_test(&text.replace("[workload]", "[workload]\nrequests = 1"))
    else {
        return;
    };
    directory.run("doctor test.toml").assert_passes_with(r#"→ "12345e6""#);
}
