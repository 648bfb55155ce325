//! The verdict on a history, as text, JSON and a page.

use harness::{
    Conclusion, Outcome,
    low_level::{
        history::AUDITOR,
        story::timeline::history::{Excerpt, excerpt_html},
        text::{count, excerpt, ms},
    },
    workload::Anomaly,
};
use serde_json::{Value, json};

use super::{
    operation::{Remarks, line_of},
    symbols::Symbols,
};

/// The number of operations that the text lists. It keeps the last ones.
const MAX_LISTED: usize = 20;

pub struct Report {
    pub(super) operations: usize,
    pub(super) succeeded: usize,
    pub(super) anomaly: Option<Anomaly>,
    /// The line of the invocation of each of the anomaly's operations.
    pub(super) lines: Vec<usize>,
    pub(super) clients: Symbols,
    pub(super) excerpt: Excerpt,
    pub(super) remarks: Remarks,
}

impl Report {
    /// A history that cannot be checked has no report.
    pub fn conclusion(&self) -> Conclusion {
        Conclusion::of(self.anomaly.is_some(), true, None)
    }

    /// Returns the verdict for a terminal. `name` is that of the history's file.
    pub fn text(&self, name: &str) -> String {
        let operations = count(self.operations, "operation");
        let mut lines =
            vec![format!("{name}: {operations}, of which {} succeeded", self.succeeded)];
        lines.extend(self.skipped());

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
            lines
                .extend(self.remarks.not_checked.iter().map(|what| format!("not checked: {what}")));
        }
        lines.join("\n")
    }

    fn skipped(&self) -> Option<String> {
        let Remarks { nemesis_records, other_lines, ignored_fields, .. } = &self.remarks;
        let mut parts = Vec::new();
        parts.extend(
            (*nemesis_records > 0)
                .then(|| format!("{} of the nemesis", count(*nemesis_records, "record"))),
        );
        parts.extend(
            (*other_lines > 0)
                .then(|| format!("{} without an operation", count(*other_lines, "line"))),
        );
        parts.extend(ignored_fields.iter().map(|name| format!("the field `{name}`")));
        (!parts.is_empty()).then(|| format!("skipped: {}", parts.join(", ")))
    }

    fn row(&self, index: usize) -> String {
        let op = &self.excerpt[&index];
        let client = client_name(op.client, &self.clients);
        let request = excerpt(op.action.text.as_bytes());
        let result = match &op.outcome {
            Outcome::Ok(result) => format!("→ {}", excerpt(result.as_bytes())),
            Outcome::Failed(_) => "failed".to_owned(),
            Outcome::Unknown(_) => "has an unknown outcome".to_owned(),
        };

        let line = line_of(op);
        let from = ms(op.invoked_us);
        let to = op.returned_us.map(ms).unwrap_or_default();
        format!("{line:>8}{from:>13}{to:>13}  op {index}  {client}: {request} {result}")
    }

    /// Returns the page that draws the anomaly, if there is one.
    pub fn html(&self, name: &str) -> Option<String> {
        Some(excerpt_html(&self.excerpt, self.operations, self.anomaly.as_ref()?, &self.text(name)))
    }

    pub fn json(&self) -> Value {
        let violation = self.anomaly.as_ref().map(|anomaly| {
            json!({
                "property": anomaly.name,
                "what": anomaly.explanation,
                "operations": anomaly.operations,
                "lines": self.lines,
            })
        });

        json!({
            "verdict": self.conclusion().name_for_properties(),
            "operations": self.operations,
            "violation": violation,
            "not_checked": self.remarks.not_checked,
            "skipped": {
                "nemesis_records": self.remarks.nemesis_records,
                "lines": self.remarks.other_lines,
                "fields": self.remarks.ignored_fields,
            },
        })
    }
}

pub(super) fn client_name(client: u32, clients: &Symbols) -> String {
    match clients.restore(&client.to_string()) {
        _ if client == AUDITOR => "final".into(),
        name if name.starts_with(|it: char| it.is_ascii_digit()) => format!("c{name}"),
        name => name,
    }
}
