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
    history::{self, MAX_MEBIBYTES, Report},
    text::{self, file_name, print},
};

pub(super) fn run(arguments: &Check) -> Result<ExitCode, String> {
    let Check { history, options, html, json } = arguments;
    options.validate()?;

    // A pipe has no place beside it for a page.
    let is_stdin = history == "-";
    let page = html
        .clone()
        .or_else(|| (!is_stdin && history.is_file()).then(|| history.with_added_extension("html")));
    let existing = page.as_ref().and_then(|page| page.canonicalize().ok());
    if existing.is_some() && existing == history.canonicalize().ok() {
        return Err("--html names the history; give the report its own file".to_owned());
    }

    let (name, text) = if is_stdin {
        let text = text::file::read_from(std::io::stdin(), MAX_MEBIBYTES);
        ("stdin".into(), text.map_err(|cause| format!("cannot read the standard input: {cause}"))?)
    } else {
        (file_name(history), text::file::read(history, MAX_MEBIBYTES)?)
    };
    let report = history::check(text, options).map_err(|error| error.describe(&name))?;
    let page = page.and_then(|page| draw(&report, &name, &page));

    if *json {
        let mut verdict = report.json();
        verdict["report"] = json!(page.as_deref().map(Path::to_string_lossy));
        print(&format!("{verdict:#}"))?;
    } else {
        let page = page.map(|page| format!("\nreport    {}", file_name(&page)));
        print(&(report.text(&name) + &page.unwrap_or_default()))?;
    }
    Ok(ExitCode::from(u8::from(!report.has_passed())))
}

/// Writes the page of a violation, and returns its path. The verdict stands even if the page cannot be written.
fn draw(report: &Report, name: &str, path: &Path) -> Option<PathBuf> {
    if let Err(error) = fs::write(path, report.html(name)?) {
        print_stderr(&format!("warning: cannot write {}: {error}; set --html", file_name(path)));
        return None;
    }
    Some(path.to_owned())
}
