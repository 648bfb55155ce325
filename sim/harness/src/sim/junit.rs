//! The verdict of a sweep as JUnit's XML, which CI services display.

use std::time::Duration;

use crate::{node::checks::CONFIGURATION, util::markup::escaped, verdict::failure::Failure};

/// Formats a suite of one test, with the text of its pass or its failure.
pub(super) fn report(name: &str, result: Result<&str, &Failure>, duration: Duration) -> String {
    let is_error = result.is_err_and(|failure| failure.violation.property == CONFIGURATION);
    let body = match result {
        Ok(summary) => format!("<system-out>{}</system-out>", escaped(summary)),
        Err(failure) => {
            let element = if is_error { "error" } else { "failure" };
            format!(
                "<{element} type=\"{}\" message=\"{}\">{}</{element}>",
                escaped(failure.violation.property),
                escaped(failure.violation.what.lines().next().unwrap_or_default()),
                escaped(&failure.to_string())
            )
        }
    };

    let name = escaped(name);
    let errors = u8::from(is_error);
    let failures = u8::from(result.is_err()) - errors;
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
