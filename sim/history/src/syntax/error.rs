//! The reason why a history has no verdict.

#[derive(Debug)]
pub struct HistoryError {
    /// The line at fault, if it is only one.
    pub(crate) line: Option<usize>,
    pub(crate) message: String,
}

impl HistoryError {
    /// Returns a function that places a message at `line`.
    pub(crate) fn at(line: usize) -> impl Fn(String) -> Self {
        move |message| Self { line: Some(line), message }
    }

    pub(crate) fn in_file(message: impl Into<String>) -> Self {
        Self { line: None, message: message.into() }
    }

    pub fn describe(&self, file: &str) -> String {
        let line = self.line.map(|line| format!(":{line}")).unwrap_or_default();
        format!("{file}{line}: {}", self.message)
    }
}
