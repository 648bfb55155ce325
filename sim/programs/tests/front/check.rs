//! `check`: its output, the variants of a file, and bad input.

use std::fs::File;

use serde_json::json;
use source_checks::documents;

use super::command::{Directory, Output};

pub(super) const STALE_READ: &str = r#"{"client": 0, "op": "put", "key": "a", "value": 1, "invoked": 0, "completed": 900, "ok": null}
{"client": 1, "op": "put", "key": "a", "value": 2, "invoked": 1000, "completed": 1800, "ok": null}
{"client": 0, "op": "get", "key": "a", "invoked": 2000, "completed": 2400, "ok": 1}
"#;

const JEPSEN_SET: &str = r#"; A set that loses 2.
#jepsen.history.Op{:index 0, :time 1000, :type :invoke, :process 0, :f :add, :value 1}
{:type :info, :process :nemesis, :f :start, :value [:isolated {"n1" #{"n2" "n3"}}]}
{:time 2000, :type :ok, :process 0, :f :add, :value 1}
{:time 3000, :type :invoke, :process 1, :f :add, :value 2}
{:time 4000, :type :ok, :process 1, :f :add, :value 2, :latency 0.5}
{:time 5000, :type :invoke, :process 2, :f :add, :value 3}
{:time 6000, :type :invoke, :process 0, :f :read, :value nil}
{:time 7000, :type :ok, :process 0, :f :read, :value #{1 3}}
"#;

pub(super) fn check(workload: &str, content: impl AsRef<[u8]>) -> Output {
    let directory = Directory::new();
    directory.write("history", content);
    directory.run(&format!("check history --workload {workload}"))
}

#[test]
fn manual_shows_the_output_of_a_violation_which_also_writes_a_page() {
    let directory = Directory::new();
    directory.write("history.jsonl", STALE_READ);

    let output = directory.run("check history.jsonl --workload key-value").exits_with(1);
    let documented = documents::read("docs/orrery-sim/histories.md");
    assert!(documented.contains(STALE_READ));
    assert!(documented.contains(&output.stdout), "{}", output.stdout);
    assert!(directory.read("history.jsonl.html").contains(r#""relevance":"marked""#));
}

#[test]
fn last_read_of_a_jepsen_set_is_final() {
    let verdict = check("set --json", JEPSEN_SET).exits_with(1).json();
    assert_eq!(verdict["violation"]["property"], "lost element");
    assert_eq!(verdict["violation"]["lines"], json!([5, 8]));
}

#[test]
fn jepsen_list_without_times_is_read_in_its_order() {
    let history = "({:type :invoke :f :write :value 0 :process 0} {:type :ok :f :write :value 0 :process 0}\n\
                   {:type :invoke :f :read :process 1} {:type :ok :f :read :value nil :process 1})";
    check("register", history).exits_with(1);
    check("register", history.replace("nil", "0")).exits_with(0);
}

#[test]
fn set_whose_reads_may_be_stale_needs_a_final_one() {
    let history = r#"{"client": 0, "op": "add", "value": 1, "invoked": 0, "completed": 1, "ok": null}
        {"client": 0, "op": "read", "invoked": 2, "completed": 3, "ok": [1]}"#;
    let output = check("set --json", history);
    assert_eq!(output.json()["verdict"], "no_verdict");
    output.assert_error("no final read follows a write");

    check("set --stale-reads false", history).exits_with(0);
    check("set", history.replace("[1]", r#"[1], "final": true"#)).exits_with(0);
}

#[test]
fn pass_removes_the_page_of_an_earlier_violation_and_no_other_file() {
    let directory = Directory::new();
    directory.write("history", STALE_READ);
    directory.run("check history --workload key-value").exits_with(1);

    directory.edit("history", r#""ok": 1"#, r#""ok": 2"#);
    directory.run("check history --workload key-value").exits_with(0);
    assert!(!directory.path("history.html").exists());

    directory.write("history.html", "mine");
    directory.run("check history --workload key-value").exits_with(0);
    assert_eq!(directory.read("history.html"), "mine");
}

#[test]
fn windows_files_read_like_clean_ones() {
    for (workload, text) in [("key-value", STALE_READ), ("set", JEPSEN_SET)] {
        let clean = check(workload, text).exits_with(1).stdout;
        let windows = format!("\u{feff}{}\r\n \r\n", text.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));

        assert_eq!(check(workload, &windows).stdout, clean);
        assert_eq!(check(workload, utf16).stdout, clean);
        check(workload, text.replace('\n', "\n\n")).exits_with(1);
    }
}

#[test]
fn flawed_record_is_reported_with_its_line() {
    for (from, to, error) in [
        (r#""ok": 1"#, r#""okk": 1"#, "in `ok`, `failed` or `unknown`, not `okk`"),
        (r#""ok": 1}"#, r#""ok": 1"#, "history:3: invalid JSON"),
        (r#""get""#, r#""gett""#, "history:3: unknown operation `gett`; did you mean `get`?"),
        (r#""value": 2, "#, "", "history:2: `put` needs `value`"),
        ("1800", "800", "history:2: `completed` is before `invoked`"),
    ] {
        check("key-value", STALE_READ.replace(from, to)).assert_error(error);
    }

    for (from, to, error) in [
        (":ok, :process 1", ":ok, :process 7", "history:6: process 7 has no operation in flight"),
        (":invoke, :process 0, :f :read", ":invoke, :process 2, :f :read", "history:8: process 2"),
        (":ok, :process 0, :f :read", ":ok, :process 0, :f :add", "another function"),
        ("#{1 3}}", "#{1 3}", "history:9: invalid EDN"),
        (":value 3", ":value 2", "history:7: malformed history"),
    ] {
        check("set", JEPSEN_SET.replace(from, to)).assert_error(error);
    }
}

#[test]
fn history_without_a_success_has_no_verdict() {
    check("counter", "\n").assert_error("nothing to check");
    check("counter", r#"{"client": 0, "op": "read", "invoked": 0}"#)
        .assert_error("nothing to check");
    check("counter", "time,op\n1,read\n").assert_error("expected a JSON object or an EDN map");
    check("key-value", format!("[{STALE_READ}")).assert_error("ends before the list's `]`");
}

#[test]
fn limits_of_size_and_nesting_are_errors() {
    let nested = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    check("set", format!("{{:value {nested}}}")).assert_error("more than 127 nested levels");
    check("set", format!(r#"{{"value": {nested}}}"#)).assert_error("more than 127 nested levels");

    let directory = Directory::new();
    File::create(directory.path("history")).unwrap().set_len((64 << 20) + 1).unwrap();
    directory.run("check history --workload set").assert_error("limit of 64 MiB");
}

#[test]
fn text_of_a_history_stays_text() {
    let directory = Directory::new();
    directory.write("history", STALE_READ.replace(r#""a""#, r#""</script>\u001b[2J""#));

    let output = directory.run("check history --workload key-value").exits_with(1);
    assert!(!output.stdout.contains('\u{1b}'), "{}", output.stdout);
    assert_eq!(directory.read("history.html").matches("</script>").count(), 2);
}

#[test]
fn report_never_replaces_the_history() {
    let directory = Directory::new();
    directory.write("history", STALE_READ);

    directory.run("check history --workload key-value --html ./history").assert_error("own file");
    assert_eq!(directory.read("history"), STALE_READ);
}

#[test]
fn option_of_another_workload_is_rejected() {
    check("key-value --isolation serializable", STALE_READ).assert_error("only the workload");
}
