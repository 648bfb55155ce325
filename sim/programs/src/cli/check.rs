//! `check`: prints the verdict on a recorded history, and draws a violation.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use harness::low_level::text::print_stderr;
use serde_json::json;

use super::arguments::Check;
use crate::{
    history::{Report, check_file},
    text::{excerpt, print},
};

pub(super) fn run(arguments: &Check) -> Result<ExitCode, String> {
    let Check { history, choice, html, json } = arguments;
    let page = html.clone().unwrap_or_else(|| history.with_added_extension("html"));
    if page.canonicalize().is_ok_and(|page| history.canonicalize().is_ok_and(|it| it == page)) {
        return Err("--html names the history; give the report its own file".to_owned());
    }

    let report = check_file(history, choice)?;
    let name = excerpt(history.as_os_str().as_encoded_bytes());
    let page = draw(&report, &name, &page);

    if *json {
        let mut verdict = report.json();
        verdict["report"] = json!(page.as_deref().map(Path::to_string_lossy));
        print(&format!("{verdict:#}"))?;
    } else {
        let page = page.map(|page| format!("\nreport    {}", page.display()));
        print(&(report.text(&name) + &page.unwrap_or_default()))?;
    }
    Ok(ExitCode::from(u8::from(!report.has_passed())))
}

/// Writes the page of a violation, and returns its path. The verdict stands even if the page cannot be written.
fn draw(report: &Report, name: &str, path: &Path) -> Option<PathBuf> {
    if let Err(error) = fs::write(path, report.html(name)?) {
        print_stderr(&format!("warning: cannot write {}: {error}; set --html", path.display()));
        return None;
    }
    Some(path.to_owned())
}
