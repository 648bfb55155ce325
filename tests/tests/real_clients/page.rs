//! The generated tables of `docs/store/clients.md`.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Mutex,
};

/// Serializes the tests that rewrite the page.
static PAGE_LOCK: Mutex<()> = Mutex::new(());

fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/store/clients.md")
}

/// Asserts that the page has these rows, for a run that has only some of a table's clients.
pub fn assert_listed(rows: &[String]) {
    let _guard = PAGE_LOCK.lock();
    let document = fs::read_to_string(path()).expect("the document");
    for row in rows {
        assert!(document.lines().any(|line| line == row), "clients.md lacks the row {row}");
    }
}

/// Asserts that the page's table `name` has these rows, or rewrites it if `RENEW_DOCS` is set.
pub fn compare(name: &str, header: &str, rows: &[String]) {
    let guard = PAGE_LOCK.lock();
    let path = path();
    let document = fs::read_to_string(&path).expect("the document");
    let begin = format!("<!-- {name}: begin -->\n");
    let end = format!("<!-- {name}: end -->\n");
    let (before, rest) = document.split_once(&begin).expect("where the table begins");
    let (old, after) = rest.split_once(&end).expect("where the table ends");
    let line = "| --- ".repeat(header.split('|').count() - 2) + "|";
    let text = format!("{header}\n{line}\n{}\n", rows.join("\n"));
    if std::env::var_os("RENEW_DOCS").is_some() {
        let new = format!("{before}{begin}{text}{end}{after}");
        return fs::write(path, new).expect("a file");
    }
    drop(guard);
    assert_eq!(old, text, "stale table: run this test with RENEW_DOCS=1");
}
