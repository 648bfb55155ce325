//! `check`: prints the verdict on a recorded history, and draws a violation.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use harness::{Conclusion, low_level::text::print_stderr};
use serde_json::json;
use sim_history::{MAX_MEBIBYTES, Report};
use sim_image::text::{
    file_name, print, {self},
};

use super::arguments::Check;

/// A part of every page that draws a history.
const PAGE_MARK: &str = r#"<h1><span id="verdict"></span>"#;
/// A larger file is not such a page.
const MAX_PAGE_MEBIBYTES: u64 = 64;

pub(super) fn run(arguments: &Check) -> Result<ExitCode, String> {
    let concluded = conclude(arguments);
    if let Some(error) = concluded.as_ref().err().filter(|_| arguments.json) {
        print(&format!(
            "{:#}",
            json!({ "verdict": Conclusion::NoVerdict.name(), "error": error })
        ))?;
    }
    concluded.map(ExitCode::from)
}

/// Prints the verdict. An error is the reason why there is none.
fn conclude(arguments: &Check) -> Result<Conclusion, String> {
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
    if let Some(page) = &page {
        remove_earlier_page(page);
    }

    let (name, text) = if is_stdin {
        let text = text::file::read_from(std::io::stdin(), MAX_MEBIBYTES);
        ("stdin".into(), text.map_err(|cause| format!("cannot read the standard input: {cause}"))?)
    } else {
        (file_name(history), text::file::read(history, MAX_MEBIBYTES)?)
    };
    let report = sim_history::check(text, options).map_err(|error| error.describe(&name))?;
    let page = page.and_then(|page| draw(&report, &name, &page));

    if *json {
        let mut verdict = report.json();
        verdict["report"] = json!(page.as_deref().map(Path::to_string_lossy));
        print(&format!("{verdict:#}"))?;
    } else {
        let page = page.map(|page| format!("\nreport    {}", file_name(&page)));
        print(&(report.text(&name) + &page.unwrap_or_default()))?;
    }
    Ok(report.conclusion())
}

/// Removes the page of an earlier violation, which would contradict another verdict. Any other file stays.
fn remove_earlier_page(path: &Path) {
    let is_file = path.symlink_metadata().is_ok_and(|metadata| metadata.is_file());
    if is_file
        && text::file::read(path, MAX_PAGE_MEBIBYTES).is_ok_and(|text| text.contains(PAGE_MARK))
    {
        let _ = fs::remove_file(path);
    }
}

/// Writes the page of a violation, and returns its path. The verdict stands even if the page cannot be written.
fn draw(report: &Report, name: &str, path: &Path) -> Option<PathBuf> {
    if let Err(error) = fs::write(path, report.html(name)?) {
        print_stderr(&format!("warning: cannot write {}: {error}; set --html", file_name(path)));
        return None;
    }
    Some(path.to_owned())
}
