//! Timelines: a run as one self-contained HTML page.

use super::{narrator::Narrated, story};
use crate::{run::Verdict, system::ScenarioOf};

/// Formats a run as an HTML page that loads nothing else. The verdict must come from a run with `keep_text`.
pub fn html<S: Narrated>(scenario: &ScenarioOf<S>, verdict: &Verdict<S>) -> String {
    let text = story(scenario, verdict, 140).replace('&', "&amp;").replace('<', "&lt;");
    format!("<!doctype html>\n<meta charset=\"utf-8\">\n<title>Run</title>\n<pre>{text}</pre>\n")
}
