//! The reports of a program's failure and of a history's violation, and the pages of a sweep and of flaky tests, as a browser shows them.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    check::STALE_READ,
    clusters::with_client,
    command::{Directory, Output, can_run, find},
};

/// A broken counter, which logs markup and a terminal's escape sequence.
const CLIENT: &str = r#"
count=0
while read -r _; do
    printf '</script><img src=x> ]]> \033[2J & more\n' >&2
    echo "{\"ok\": $count}"
    count=7
done
"#;

/// Returns the elements of a page after its script has run, without the script and the data.
fn rendered(page: &Path) -> Option<String> {
    let installed = || ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(find);
    let Some(chromium) = env::var_os("CHROMIUM").map(PathBuf::from).or_else(installed) else {
        crate::skip("the browser test needs chromium on the PATH, or its path in CHROMIUM");
        return None;
    };

    // Chromium's sandbox does not start as root, and the page is our own.
    let mut command = Command::new(chromium);
    command.args(["--headless", "--no-sandbox", "--window-size=1400,900", "--dump-dom"]);
    command.arg(format!("--user-data-dir={}", page.with_extension("profile").display()));
    let output = command.arg(page).output().unwrap();

    let document = String::from_utf8(output.stdout).unwrap();
    let (elements, _) = document
        .split_once("<iframe")
        .or_else(|| document.split_once("<script"))
        .or_else(|| document.split_once("</body>"))
        .expect("the page loads");
    Some(elements.replace(r#" class="""#, ""))
}

#[track_caller]
fn assert_shows(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "the page lacks {text:?}:\n{page}");
    }
}

#[test]
#[ignore = "needs a browser; run by `cargo verify --all`"]
fn chromium_shows_a_programs_failure_with_its_log_as_text() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = with_client(CLIENT);
    let output = directory.run("run in/test.toml --junit junit.xml").exits_with(1);

    let junit = directory.read("junit.xml");
    assert!(output.stdout.contains("<img src=x>"), "{}", output.stdout);
    assert!(!output.stdout.contains('\u{1b}'), "{}", output.stdout);
    assert!(junit.contains("&lt;img src=x&gt;"), "{junit}");
    assert!(!junit.contains('\u{1b}'), "{junit}");

    let report = output.stdout.lines().find_map(|line| line.strip_prefix("report")).unwrap();
    let Some(page) = rendered(&directory.path(report.trim())) else { return };
    let (_, rows) = page.split_once(r#"<div id="rows""#).unwrap();
    assert_shows(&page, &["<title>FAILED linearizability</title>", "<b>client</b>", "<b>idle</b>"]);
    assert_shows(rows, &["row marked operation", "<span>client: &lt;/script&gt;&lt;img src=x&gt;"]);

    // The client has one lane, and the counter no key.
    for text in ["<b>c0</b>", "<b>auditor</b>", "(key", "<img"] {
        assert!(!page.contains(text), "the page has {text:?}:\n{page}");
    }
}

#[test]
#[cfg(unix)]
#[ignore = "needs a browser; run by `cargo verify --all`"]
fn chromium_shows_messages_once_and_each_nodes_log() {
    use super::stories::{REPLAY, store};

    let Some(directory) = store(&[]) else { return };
    directory.run(&format!("{REPLAY} --html run.html")).exits_with(1);

    let Some(page) = rendered(&directory.path("run.html")) else { return };
    let (diagram, logs) = page.split_once(r#"<section id="logs""#).unwrap();
    assert_eq!(
        diagram.matches(r#"<span>web → db  "PUT /b/33 HTTP/1.1 &lt;img src=y&gt;""#).count(),
        1,
        "{diagram}"
    );
    assert!(!diagram.contains("DUPLICATE"), "{diagram}");
    assert_shows(logs, &[">db</button>", ">web</button>", "saving n1 &lt;img src=x&gt;"]);
    assert_eq!(logs.matches("loading module").count(), 100);
}

#[test]
#[ignore = "needs a browser; run by `cargo verify --all`"]
fn chromium_shows_a_sweep_that_passes_and_one_that_fails() {
    let text = r#"role = [{ name = "node" }]
workload = { operations.ping = {}, requests = 4 }
budget.shrink_runs = 0
client.tool.requests.ping = ["sh", "-c", "echo '\"><img src=x>' >&2"]
check = [{ name = "<img src=y> holds", command = ["sh", "-c", "! grep -q pong || ! echo '<img src=z>'"], within = "0s" }]"#;
    let Some(directory) = Directory::with_test(text) else { return };

    let verdict = directory.run("run test.toml --seeds 2 --json").exits_with(0).json();
    let path = verdict["sweep_report"].as_str().unwrap();
    let Some(page) = rendered(&directory.path(path)) else { return };
    assert_shows(
        &page,
        &[
            "2 seeds passed",
            "<td>&lt;img src=y&gt; holds</td><td>4</td><td>0</td>",
            "operation \"ping\"",
            "node: log lines",
            "while a node was down (<code>tolerates</code>)",
        ],
    );
    assert!(!directory.read(path).contains("<img"));

    directory.edit("test.toml", "pong", "ping");
    directory.run("run test.toml --seeds 2 --keep-going").exits_with(1);
    let page = rendered(&directory.path(path)).unwrap();
    assert_shows(
        &page,
        &["FAILED in 2 of 2 seeds", "on node: &lt;img src=z&gt; (2 seeds)", "Open its report"],
    );
    assert!(!directory.read(path).contains("<img"));
}

#[test]
#[ignore = "needs a browser; run by `cargo verify --all`"]
fn chromium_shows_the_violation_of_a_history() {
    let directory = Directory::new();
    directory.write("history", STALE_READ);
    directory.run("check history --workload key-value").exits_with(1);

    let Some(page) = rendered(&directory.path("history.html")) else { return };
    assert_shows(&page, &["<title>FAILED linearizability</title>", "<b>c1</b>"]);
    assert_eq!(page.matches("row marked operation").count(), 6);
}

#[test]
#[ignore = "needs a browser; run by `cargo verify --all`"]
fn chromium_shows_a_flaky_test_with_its_name_as_text_and_its_stall() {
    let Some(directory) = can_run(&["sh", "sleep"]).then(Directory::new) else { return };

    // The command is the test's name.
    let mut search = directory.command("flaky --date 2030-01-01 --causes wait --seeds 30 -- sh -c");
    search.args(["(: > done) & sleep 0.3; test -e done", "</code><img src=x>"]);
    Output::of(&mut search).exits_with(1);

    let Some(page) = rendered(&directory.path("regressions/flaky/index.html")) else { return };
    let (title, finding) = page.split_once("</summary>").unwrap();
    assert_shows(
        title,
        &["<h1>1 flaky, 0 passed</h1>", "&lt;/code&gt;&lt;img src=x&gt;", "wait, "],
    );
    assert_shows(finding, &["orrery-sim flaky --replay", "class=\"stall\"", "class=\"turn\""]);
    assert!(!page.contains("<img"), "{page}");
}
