//! The reader of reports in JUnit's XML, as Ant, Surefire and their many imitators write it.
//!
//! It expands no entity of a document's own, and keeps no tree.

use std::collections::HashMap;

use harness::low_level::text::excerpt;
use quick_xml::{
    Reader, XmlVersion,
    escape::unescape,
    events::{BytesStart, Event},
};

use super::{
    failure_text::{FailureText, start_of},
    report::TestEvent,
};

const MAX_FILE_MEBIBYTES: usize = 64;
const MAX_DEPTH: usize = 64;
/// The number of tests in all files of a run.
const MAX_TESTS: usize = 100_000;
const MAX_NAME_BYTES: usize = 1_000;
/// The elements of a failure. Surefire writes the last two for a test that has passed when it ran again.
const FAILURES: [&str; 4] = ["failure", "error", "flakyFailure", "flakyError"];

/// Reads the files of one run.
#[derive(Default)]
pub struct JunitFiles {
    name_counts: HashMap<String, usize>,
    tests: usize,
}

/// An element `testcase` that has not ended.
struct TestCase {
    name: String,
    depth: usize,
    is_skipped: bool,
    failure: Option<FailureElement>,
}

struct FailureElement {
    headline: String,
    text: FailureText,
    /// The depth of its element, until that ends.
    depth: Option<usize>,
}

impl JunitFiles {
    /// Adds the results of a file. Those before an error are kept.
    pub fn read(&mut self, bytes: &[u8], events: &mut Vec<TestEvent>) -> Result<(), String> {
        if bytes.len() > MAX_FILE_MEBIBYTES << 20 {
            return Err(format!("it is larger than the limit of {MAX_FILE_MEBIBYTES} MiB"));
        }
        // Invalid bytes are replaced, because a report holds whatever its tests have printed.
        let (text, ..) = encoding_rs::UTF_8.decode(bytes);
        let mut reader = Reader::from_str(&text);
        reader.config_mut().expand_empty_elements = true;
        reader.config_mut().allow_dangling_amp = true;

        let mut depth = 0;
        let mut has_suite = false;
        let mut case: Option<TestCase> = None;
        loop {
            match reader.read_event().map_err(|error| excerpt(error.to_string().as_bytes()))? {
                Event::Start(element) => {
                    depth += 1;
                    if depth > MAX_DEPTH {
                        return Err(format!("its elements are nested more than {MAX_DEPTH} deep"));
                    }
                    match (&mut case, element.local_name().into_inner()) {
                        (Some(case), _) => case.enter(&element, depth),
                        (None, "testcase") => case = Some(TestCase::new(&element, depth)),
                        (None, name) => has_suite |= matches!(name, "testsuite" | "testsuites"),
                    }
                }
                Event::End(_) => {
                    if let Some(ended) = case.take_if(|case| case.depth == depth) {
                        events.push(self.result_of(ended)?);
                    } else if let Some(failure) = case.as_mut().and_then(TestCase::open_failure) {
                        failure.depth.take_if(|start| *start == depth);
                    }
                    depth = depth.saturating_sub(1);
                }
                Event::Eof if depth > 0 => return Err("it is incomplete".into()),
                Event::Eof if !has_suite => return Err("it has no element `testsuite`".into()),
                Event::Eof => return Ok(()),
                other => {
                    if let Some(failure) = case.as_mut().and_then(TestCase::open_failure) {
                        failure.push(&other);
                    }
                }
            }
        }
    }

    fn result_of(&mut self, case: TestCase) -> Result<TestEvent, String> {
        self.tests += 1;
        if self.tests > MAX_TESTS {
            return Err(format!("the run has more than {MAX_TESTS} tests"));
        }

        let count = self.name_counts.entry(case.name.clone()).or_default();
        *count += 1;
        let test = if *count == 1 { case.name } else { format!("{} #{count}", case.name) };

        Ok(match case.failure {
            Some(failure) => failure.text.event(test, &failure.headline),
            None if case.is_skipped => TestEvent::Skipped { test },
            None => TestEvent::Passed { test },
        })
    }
}

impl TestCase {
    fn new(element: &BytesStart<'_>, depth: usize) -> Self {
        let class = attribute(element, "classname");
        let name = attribute(element, "name");
        // Some writers repeat the class in the name.
        let name = if name.starts_with(&class) { name } else { format!("{class}.{name}") };
        let name = if name.is_empty() { "(unnamed)" } else { start_of(&name, MAX_NAME_BYTES) };

        let is_skipped =
            matches!(&*attribute(element, "status"), "notrun" | "disabled" | "skipped");
        Self { name: name.into(), depth, is_skipped, failure: None }
    }

    fn enter(&mut self, element: &BytesStart<'_>, depth: usize) {
        let name = element.local_name().into_inner();
        self.is_skipped |= name == "skipped";

        if self.failure.is_none() && FAILURES.contains(&name) {
            let headline = attribute(element, "message");
            self.failure =
                Some(FailureElement { headline, text: FailureText::default(), depth: Some(depth) });
        }
    }

    fn open_failure(&mut self) -> Option<&mut FailureElement> {
        self.failure.as_mut().filter(|failure| failure.depth.is_some())
    }
}

impl FailureElement {
    fn push(&mut self, event: &Event<'_>) {
        match event {
            Event::Text(text) => self.text.push(&text.xml10_content()),
            Event::CData(text) => self.text.push(&text.xml10_content()),
            Event::GeneralRef(name) => {
                let reference = format!("&{};", &**name);
                self.text.push(unescape(&reference).as_deref().unwrap_or(&reference));
            }
            _ => {}
        }
    }
}

/// Returns the value of an attribute, which is empty if that is missing. One with an unknown entity stays as it is written.
fn attribute(element: &BytesStart<'_>, name: &str) -> String {
    let Ok(Some(attribute)) = element.try_get_attribute(name) else { return String::new() };
    match attribute.normalized_value(XmlVersion::Explicit1_0) {
        Ok(value) => value.into_owned(),
        Err(_) => attribute.value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<TestEvent>, String> {
        let mut events = Vec::new();
        JunitFiles::default().read(bytes, &mut events).map(|()| events)
    }

    #[test]
    fn each_case_has_a_result_and_a_unique_name() {
        let failed = |test: &str, message: &str, place: Option<&str>| TestEvent::Failed {
            test: test.into(),
            message: message.into(),
            place: place.map(String::from),
        };
        let expected = [
            TestEvent::Passed { test: "a.Pool.takes <b>".into() },
            TestEvent::Skipped { test: "a.Pool.takes <b> #2".into() },
            failed("gives", "1 < 2\nat a.Pool.gives(Pool.java:7) & &own;", Some("Pool.java:7")),
            failed("retried", "timed out", None),
        ];
        let sample = include_bytes!("../../../../../fuzz/corpus/readers/junit-surefire");
        assert_eq!(read(sample).unwrap(), expected);
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = "\u{feff}<testsuite><testcase name='é'/></testsuite>";
        for bytes in [
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(read(&bytes).unwrap(), [TestEvent::Passed { test: "é".into() }]);
        }
    }

    #[test]
    fn names_that_differ_in_invalid_bytes_stay_distinct() {
        let report = b"<testsuite><testcase name='\xe9'/><testcase name='\xe8'/></testsuite>";
        let passed = |test: &str| TestEvent::Passed { test: test.into() };
        assert_eq!(read(report).unwrap(), [passed("\u{fffd}"), passed("\u{fffd} #2")]);
    }

    #[test]
    fn bad_report_is_an_error() {
        for (text, error) in [
            (String::new(), "no element `testsuite`"),
            ("<testsuite><testcase name='a'>".into(), "incomplete"),
            ("<a>".repeat(100_000), "nested more than 64"),
            ("<testcase/>".repeat(MAX_TESTS + 1), "more than 100000 tests"),
        ] {
            let message = read(text.as_bytes()).unwrap_err();
            assert!(message.contains(error), "{message}");
        }
    }

    #[test]
    fn long_failure_is_cut() {
        let long = "é".repeat(1 << 20);
        let case =
            format!("<testcase name='{long}'><error message='{long}'>x{long}</error></testcase>");
        let events = read(format!("<testsuite>{case}</testsuite>").as_bytes()).unwrap();

        let [TestEvent::Failed { test, message, .. }] = &events[..] else { panic!("no failure") };
        assert_eq!(test.len(), MAX_NAME_BYTES);
        assert!(message.len() <= 16 << 10, "{}", message.len());
    }
}
