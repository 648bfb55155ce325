//! The text of the source lines that frames name.

use harness::low_level::text::one_line;
use litemap::LiteMap;

use super::{
    files::{can_look_up_freely, read_source},
    frames::own_frames,
};
use crate::{
    code::{Frame, Origin, SourceLine},
    kernel::fs::namespace::Namespace,
};

/// A quoted line then fits on a screen.
const MAX_QUOTED_CHARS: usize = 100;

/// Returns the line of a report that shows a line of source, unless that is blank.
pub(crate) fn quoted(text: &str) -> Option<String> {
    let text = text.trim();
    let shown: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let ellipsis = if shown.len() < text.len() { "…" } else { "" };
    (!text.is_empty()).then(|| format!("  | {}{ellipsis}", one_line(&shown.replace('\t', " "))))
}

/// The lines of the files that traced lines have needed, by path.
#[derive(Default)]
pub(crate) struct Sources(LiteMap<String, Vec<String>>);

impl Sources {
    /// Returns the text of a traced frame's line, or of a later one, if the source is at hand.
    pub(crate) fn line_text(
        &mut self,
        namespace: &Namespace,
        frame: &Frame,
        distance: usize,
    ) -> Option<String> {
        let line = frame.line()?;
        if !self.0.contains_key(&line.file) {
            let source = read_source(namespace, &line.file).unwrap_or_default();
            self.0.insert(line.file.clone(), source.lines().map(String::from).collect());
        }

        let index = (line.number as usize + distance).checked_sub(1)?;
        self.0[&line.file].get(index).cloned()
    }

    /// Returns the lines that follow [`with_caller`](super::frames::with_caller): the source text, and the project's outermost frame if
    /// that is a further one. In the thread of a test, that is the test itself.
    pub(crate) fn quote_stack(&self, namespace: &Namespace, frames: &[Frame]) -> Vec<String> {
        let own = own_frames(frames);
        let mut lines = Vec::from_iter(own.first().and_then(|frame| self.quote(namespace, frame)));

        let is_project =
            |frame: &&&Frame| frame.origin == Origin::Project && frame.line().is_some();
        lines.extend(
            own.iter()
                .skip(2)
                .rfind(is_project)
                .map(|frame| format!("  reached from {}", frame.short_form())),
        );
        lines
    }

    /// Returns the text of a frame's line, if its source is at hand.
    pub(crate) fn quote(&self, namespace: &Namespace, frame: &Frame) -> Option<String> {
        let SourceLine { file, number } = frame.line().filter(|_| !frame.is_runtime())?;
        let index = (*number as usize).checked_sub(1)?;
        if let Some(traced) = self.0.get(file) {
            return quoted(traced.get(index)?);
        }

        let source = can_look_up_freely(namespace).then(|| read_source(namespace, file))??;
        quoted(source.lines().nth(index)?)
    }
}
