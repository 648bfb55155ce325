//! The verdict of a sweep as JUnit's XML, which CI services display.

use std::time::Duration;

use crate::util::{conclusion::Conclusion, markup::escaped};

/// The elements of a test without a verdict, and of one that has failed.
const ERROR: &str = "error";
const FAILURE: &str = "failure";

/// A sweep as one test.
pub(super) struct Case<'a> {
    pub(super) name: &'a str,
    pub(super) conclusion: Conclusion,
    /// The type and the message of its problem, unless it has passed.
    pub(super) kind: &'a str,
    pub(super) message: &'a str,
    pub(super) text: &'a str,
    pub(super) duration: Duration,
}

impl Case<'_> {
    /// Formats the suite that has only this test.
    pub(super) fn report(&self) -> String {
        let problem = match self.conclusion {
            Conclusion::Passed => None,
            Conclusion::Failed => Some(FAILURE),
            Conclusion::NoVerdict | Conclusion::Interrupted(_) => Some(ERROR),
        };

        let text = escaped(self.text);
        let body = match problem {
            None => format!("<system-out>{text}</system-out>"),
            Some(element) => format!(
                "<{element} type=\"{}\" message=\"{}\">{text}</{element}>",
                escaped(self.kind),
                escaped(self.message.lines().next().unwrap_or_default()),
            ),
        };

        let name = escaped(self.name);
        let errors = u8::from(problem == Some(ERROR));
        let failures = u8::from(problem == Some(FAILURE));
        let seconds = self.duration.as_secs_f64();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuite name=\"{name}\" tests=\"1\" failures=\"{failures}\" errors=\"{errors}\" time=\"{seconds:.3}\">\n\
             <testcase name=\"sweep\" classname=\"{name}\" time=\"{seconds:.3}\">{body}</testcase>\n\
             </testsuite>\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_failure_stays_text() {
        let text = "</failure> & \"\u{1b}[0m\"";
        let case = Case {
            name: "a<b",
            conclusion: Conclusion::Failed,
            kind: "exit",
            message: text,
            text,
            duration: Duration::ZERO,
        };
        let xml = case.report();

        assert!(xml.contains(r#"message="&lt;/failure&gt; &amp; &quot;\u{1b}[0m&quot;""#), "{xml}");
        assert!(
            xml.contains(r#"<testsuite name="a&lt;b" tests="1" failures="1" errors="0""#),
            "{xml}"
        );
    }
}
