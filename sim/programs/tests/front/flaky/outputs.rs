//! The screen, the files, the exit codes and the shards of `flaky`. A script counts as one test, so these searches are cheap.

use serde_json::json;

use crate::front::command::{Directory, can_run};

/// It fails for three random bytes of eight, but not for that of the first run.
const FLAKY: &str =
    r#"test "$(od -An -N1 -tu1 /dev/urandom)" -lt 160 || { echo "a <large> byte" >&2; exit 1; }"#;

const SEARCH: &str = "flaky --date 2030-01-01 --jobs 1 --causes random --seeds 16";
const KNOWN: &str = "regressions/flaky/known.txt";

fn project(script: &str) -> Option<Directory> {
    let directory = can_run(&["sh", "od"]).then(Directory::new)?;
    directory.write_script("test.sh", script);
    Some(directory)
}

fn search(flags: &str) -> String {
    format!("{SEARCH} {flags} -- ./test.sh").replace("  ", " ")
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in:\n{text}");
    }
}

/// Returns the arguments of the command that repeats the first finding.
fn repetition(screen: &str) -> &str {
    screen.lines().find_map(|line| line.strip_prefix("  repeat: orrery-sim ")).expect(screen)
}

#[test]
fn screen_leads_from_a_finding_to_its_fix() {
    let Some(directory) = project(FLAKY) else { return };
    let screen = directory.run(&search("--junit out/junit.xml")).exits_with(1).stdout;
    assert_has(
        &screen,
        &["\nFLAKY  ./test.sh  random ", "1 flaky, 0 passed. Report: regressions/flaky/index.html"],
    );
    assert_has(&directory.read("out/junit.xml"), &["<failure type=\"random\"", "a &lt;large&gt;"]);
    assert_has(&directory.read("regressions/flaky/index.html"), &["a &lt;large&gt; byte"]);

    let replay = repetition(&screen);
    assert_has(&directory.run(replay).exits_with(1).stdout, &["FLAKY", "a <large> byte"]);

    directory.write_script("test.sh", &FLAKY.replace("160", "256"));
    assert_eq!(directory.run(&format!("{replay} --json")).exits_with(0).json()["result"], "passes");
    directory.run(&search("--test ./test.sh")).assert_passes_with("when it was saved; now 0 of ");
}

#[test]
fn known_test_passes_until_its_line_is_removed() {
    let Some(directory) = project(FLAKY) else { return };
    directory.run(&search("--add-known")).assert_passes_with("\nKNOWN  ./test.sh");
    assert!(directory.read(KNOWN).ends_with("\n./test.sh\n"), "{}", directory.read(KNOWN));

    directory.write(KNOWN, "\u{feff}./test.sh  # rare\r\n\r\ngone\r\n");
    let verdict = directory.run(&search("--json")).exits_with(0).json();
    assert_eq!(verdict["verdict"], "passed");
    assert_eq!(verdict["known_flaky"], json!(["./test.sh"]));
    assert_eq!(verdict["missing_known"], json!(["gone"]));

    directory.write("other.txt", "# ./test.sh\n");
    directory.run(&search("--known other.txt")).exits_with(1);
    directory.run(&search("--known misspelled.txt")).assert_error("cannot read misspelled.txt");
}

#[test]
fn tolerance_excuses_a_wait_above_it() {
    let Some(directory) = project("(: > done) & sleep 0.3; test -e done") else { return };
    let search = |tolerance| {
        let flags = "--date 2030-01-01 --jobs 1 --causes wait --seeds 30";
        directory.run(&format!("flaky {flags} --tolerate {tolerance} -- ./test.sh"))
    };

    search("200ms").assert_passes_with("\nTOLERATED  ./test.sh  wait ");
    search("400ms").exits_with(1);
}

#[test]
fn broken_test_fails_and_an_error_leaves_no_old_result() {
    let Some(directory) = project("echo no database >&2; exit 3") else { return };
    let screen = directory.run(&search("--junit junit.xml")).exits_with(1).stdout;
    assert_has(&screen, &["\nBROKEN  ./test.sh"]);
    assert_has(&directory.read("junit.xml"), &["failures=\"1\"", "no database"]);

    // The files of that search must not outlive an error.
    directory.run("flaky --junit junit.xml -- ./missing.sh").assert_error("missing.sh");
    assert_has(&directory.read("junit.xml"), &["<error type=\"no verdict\"", "missing.sh"]);
    assert!(!directory.path("regressions/flaky/index.html").exists());

    directory.run("flaky --junit test.sh/junit.xml -- ./test.sh").assert_error("cannot write");
}

#[test]
fn shards_merge_on_another_machine() {
    let Some(merger) = project(FLAKY) else { return };
    let mut runs = 0;
    for index in 1..=2 {
        let directory = project(FLAKY).unwrap();
        let shard = directory.run(&search(&format!("--json --shard {index}/2 --out shard.json")));
        runs += shard.json()["tests"][0]["rate"]["runs"].as_u64().unwrap();
        merger.write(&format!("{index}.json"), directory.read("shard.json"));
    }

    // Each shard has half of the seeds, and the first run.
    assert_eq!(runs, 16 + 2);
    let screen = merger.run("merge 2.json 1.json --junit junit.xml").exits_with(1).stdout;
    assert_has(&screen, &["\nFLAKY  ./test.sh  random ", " of 18 runs", "index.html"]);
    assert_has(&merger.read("junit.xml"), &["failures=\"1\""]);
    merger.run(repetition(&screen)).exits_with(1);

    merger.write(KNOWN, "./test.sh");
    merger.write("2.json", format!("\u{feff}{}\r\n", merger.read("2.json")));
    merger.run("merge 1.json 2.json").assert_passes_with("1 known");
}

#[test]
fn merge_refuses_files_that_are_not_one_search() {
    let Some(directory) = project(FLAKY) else { return };
    for index in 1..=2 {
        directory.run(&search(&format!("--shard {index}/2 --out {index}.json")));
    }
    directory.run("merge 1.json").assert_error("missing: 2/2");
    directory.run("merge 1.json 2.json 1.json").assert_error("shard 1/2 is repeated");
    directory.run("merge 1.json 2.json --date 2031-01-01").assert_error("have the date 2030-01-01");
    directory.run("merge test.sh 1.json").assert_error("test.sh is not a valid shard");
    directory.run("merge test.toml").assert_error("needs the files of the shards");
    directory
        .run("merge test.toml 3.json --tolerate 1s")
        .assert_error("only the shards of `flaky`");

    let second = directory.read("2.json");
    for (text, error) in [
        (second.replace("2030-01-01", "2030-01-02"), "their date: 2030-01-02 and 2030-01-01"),
        (second.replace("./test.sh", "./other.sh"), "their command"),
        (second.replace("--seeds\":\"16", "--seeds\":\"17"), "their flag --seeds: 17 and 16"),
        (second.replace("2/2", "2/3"), "their number of shards"),
        (second.replace("interrupted\":false", "interrupted\":true"), "is unfinished"),
        (second.replace("version\":1", "version\":2"), "format version 2"),
        (second.replace("format = 1", "format = 9"), "in a plan"),
        (second[..200].into(), "truncated"),
        (String::new(), "truncated"),
    ] {
        directory.write("2.json", text);
        directory.run("merge 1.json 2.json").assert_error(error);
    }
}
