//! The verdict on a history, as text, JSON and a page.

use harness::{
    Outcome, RecordedOperation,
    low_level::{
        history::AUDITOR,
        text::{count, ms},
    },
    recorded::{self, Described},
    workload::Anomaly,
};
use serde_json::{Value, json};

use crate::text::excerpt;

/// The number of operations that the text lists. It keeps the last ones.
const MAX_LISTED: usize = 20;

pub(crate) struct Report {
    pub(super) history: Vec<RecordedOperation<Described, String>>,
    /// The line of each operation's invocation.
    pub(super) lines: Vec<usize>,
    pub(super) anomaly: Option<Anomaly>,
    pub(super) not_checked: Vec<&'static str>,
}

impl Report {
    pub(crate) fn has_passed(&self) -> bool {
        self.anomaly.is_none()
    }

    /// Returns the verdict for a terminal. `name` is that of the history's file.
    pub(crate) fn text(&self, name: &str) -> String {
        let succeeded = self.history.iter().filter(|op| op.outcome.answer().is_some()).count();
        let operations = count(self.history.len(), "operation");
        let mut lines = vec![format!("{name}: {operations}, of which {succeeded} succeeded")];

        if let Some(anomaly) = &self.anomaly {
            let omitted = anomaly.operations.len().saturating_sub(MAX_LISTED);
            lines.push(format!("{:>8}{:>13}{:>13}", "line", "from ms", "to ms"));
            if omitted > 0 {
                lines.push(format!("{:>8}  and {omitted} earlier ones", "..."));
            }
            lines.extend(anomaly.operations[omitted..].iter().map(|&index| self.row(index)));
            lines.push(format!("FAILED {anomaly}"));
        } else {
            lines.push("passed: the checker found no anomaly".to_owned());
            lines.extend(self.not_checked.iter().map(|what| format!("not checked: {what}")));
        }
        lines.join("\n")
    }

    fn row(&self, index: usize) -> String {
        let op = &self.history[index];
        let client = if op.client == AUDITOR { "final".into() } else { format!("c{}", op.client) };
        let request = excerpt(op.action.text.as_bytes());
        let result = match &op.outcome {
            Outcome::Ok(result) => format!("returned {}", excerpt(result.as_bytes())),
            Outcome::Failed(_) => "failed".to_owned(),
            Outcome::Unknown(_) => "has an unknown outcome".to_owned(),
        };

        let line = self.lines[index];
        let from = ms(op.invoked_us);
        let to = op.returned_us.map(ms).unwrap_or_default();
        format!("{line:>8}{from:>13}{to:>13}  op {index}  {client}: {request} {result}")
    }

    /// Returns the page that draws the anomaly, if there is one.
    pub(crate) fn html(&self, name: &str) -> Option<String> {
        Some(recorded::html(&self.history, self.anomaly.as_ref()?, &self.text(name)))
    }

    pub(crate) fn json(&self) -> Value {
        let violation = self.anomaly.as_ref().map(|anomaly| {
            let lines = Vec::from_iter(anomaly.operations.iter().map(|&index| self.lines[index]));
            json!({
                "property": anomaly.name,
                "what": anomaly.explanation,
                "operations": anomaly.operations,
                "lines": lines,
            })
        });

        json!({
            "verdict": if self.has_passed() { "all properties held" } else { "failed" },
            "operations": self.history.len(),
            "violation": violation,
            "not_checked": self.not_checked,
        })
    }
}
