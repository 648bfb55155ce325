//! The verdict of a sweep as JUnit's XML, which CI services display.

use std::time::Duration;

use crate::{node::checks::CONFIGURATION, util::markup::escaped, verdict::failure::Failure};

/// The elements of a test without a verdict, and of one that has failed.
const ERROR: &str = "error";
const FAILURE: &str = "failure";

/// Formats a suite of one test, with the text of its pass or its failure.
pub(super) fn report(name: &str, result: Result<&str, &Failure>, duration: Duration) -> String {
    let failure = match result {
        Ok(summary) => {
            let body = format!("<system-out>{}</system-out>", escaped(summary));
            return suite(name, None, &body, duration);
        }
        Err(failure) => failure,
    };

    let property = failure.violation.property;
    let element = if property == CONFIGURATION { ERROR } else { FAILURE };
    let body = problem(element, property, &failure.violation.what, &failure.to_string());
    suite(name, Some(element), &body, duration)
}

/// Formats a suite of one test that a signal has kept from its verdict. The first line of `text` says so.
pub(super) fn interrupted(name: &str, text: &str, duration: Duration) -> String {
    suite(name, Some(ERROR), &problem(ERROR, "interrupted", text, text), duration)
}

fn problem(element: &str, kind: &str, message: &str, text: &str) -> String {
    format!(
        "<{element} type=\"{}\" message=\"{}\">{}</{element}>",
        escaped(kind),
        escaped(message.lines().next().unwrap_or_default()),
        escaped(text)
    )
}

/// `problem` is the element in the test's `body`, unless it has passed.
fn suite(name: &str, problem: Option<&str>, body: &str, duration: Duration) -> String {
    let name = escaped(name);
    let errors = u8::from(problem == Some(ERROR));
    let failures = u8::from(problem == Some(FAILURE));
    let seconds = duration.as_secs_f64();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <testsuite name=\"{name}\" tests=\"1\" failures=\"{failures}\" errors=\"{errors}\" time=\"{seconds:.3}\">\n\
         <testcase name=\"sweep\" classname=\"{name}\" time=\"{seconds:.3}\">{body}</testcase>\n\
         </testsuite>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_failure_stays_text() {
        let failure = Failure::new("exit", "</failure> & \"\u{1b}[0m\"");
        let xml = report("a<b", Err(&failure), Duration::ZERO);

        assert!(xml.contains(r#"message="&lt;/failure&gt; &amp; &quot;\u{1b}[0m&quot;""#), "{xml}");
        assert!(
            xml.contains(r#"<testsuite name="a&lt;b" tests="1" failures="1" errors="0""#),
            "{xml}"
        );
    }
}
