//! Results as JUnit's XML, which CI services display.

use std::io;

use quick_xml::{
    Writer,
    events::{BytesDecl, BytesText, Event},
};

use super::markup::printable;

type XmlWriter = Writer<Vec<u8>>;

/// The content of one report.
pub struct Suite {
    /// Its title.
    pub name: String,
    /// The real time that it has taken.
    pub seconds: f64,
    /// Its tests.
    pub cases: Vec<Case>,
    /// The text that belongs to no test.
    pub output: String,
}

/// One test.
pub struct Case {
    /// The group under which it is listed.
    pub class: String,
    /// Its name within the group.
    pub name: String,
    /// The real time that it has taken, if that is known.
    pub seconds: Option<f64>,
    /// Its result.
    pub status: Status,
    /// The details of its result.
    pub text: String,
}

/// The result of a test.
pub enum Status {
    /// It has passed.
    Passed,
    /// It has failed.
    Failure(Problem),
    /// It has no verdict.
    Error(Problem),
    /// It does not count, for this reason.
    Skipped(String),
}

/// The reason why a test has not passed.
pub struct Problem {
    /// A word or two by which problems are grouped.
    pub kind: String,
    /// A summary in one line.
    pub message: String,
}

impl Suite {
    /// Formats the report.
    pub fn to_xml(&self) -> String {
        let mut writer = Writer::new(Vec::new());
        self.write(&mut writer).expect("a vector takes all bytes");
        String::from_utf8_lossy(writer.get_ref()).into_owned() + "\n"
    }

    fn write(&self, writer: &mut XmlWriter) -> io::Result<()> {
        let count = |has_status: fn(&Status) -> bool| {
            self.cases.iter().filter(|case| has_status(&case.status)).count().to_string()
        };
        let attributes = [
            ("name", self.name.clone()),
            ("tests", self.cases.len().to_string()),
            ("failures", count(|status| matches!(status, Status::Failure(_)))),
            ("errors", count(|status| matches!(status, Status::Error(_)))),
            ("skipped", count(|status| matches!(status, Status::Skipped(_)))),
            ("time", format!("{:.3}", self.seconds)),
        ];

        writer.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
        write_text(writer, "\n")?;
        write_element(writer, "testsuite", &attributes, &|writer| {
            write_text(writer, "\n")?;
            for case in &self.cases {
                case.write(writer)?;
                write_text(writer, "\n")?;
            }
            write_output(writer, &self.output)
        })
    }
}

impl Case {
    fn write(&self, writer: &mut XmlWriter) -> io::Result<()> {
        let mut attributes = vec![("name", self.name.clone()), ("classname", self.class.clone())];
        attributes.extend(self.seconds.map(|seconds| ("time", format!("{seconds:.3}"))));

        write_element(writer, "testcase", &attributes, &|writer| match &self.status {
            Status::Passed => write_output(writer, &self.text),
            Status::Failure(problem) => problem.write(writer, "failure", &self.text),
            Status::Error(problem) => problem.write(writer, "error", &self.text),
            Status::Skipped(reason) => {
                let message = ("message", &*printable(reason));
                writer.create_element("skipped").with_attribute(message).write_empty()?;
                write_output(writer, &self.text)
            }
        })
    }
}

impl Problem {
    fn write(&self, writer: &mut XmlWriter, tag: &str, text: &str) -> io::Result<()> {
        let attributes = [("type", self.kind.clone()), ("message", self.message.clone())];
        write_element(writer, tag, &attributes, &|writer| write_text(writer, text))
    }
}

fn write_element(
    writer: &mut XmlWriter,
    tag: &str,
    attributes: &[(&str, String)],
    content: &dyn Fn(&mut XmlWriter) -> io::Result<()>,
) -> io::Result<()> {
    let mut element = writer.create_element(tag);
    for (name, value) in attributes {
        element = element.with_attribute((*name, &*printable(value)));
    }
    element.write_inner_content(content).map(drop)
}

fn write_output(writer: &mut XmlWriter, text: &str) -> io::Result<()> {
    write_element(writer, "system-out", &[], &|writer| write_text(writer, text))
}

fn write_text(writer: &mut XmlWriter, text: &str) -> io::Result<()> {
    writer.write_event(Event::Text(BytesText::new(&printable(text))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_failure_stays_text() {
        let text = "</failure> & \"\u{1b}[0m\"";
        let status = Status::Failure(Problem { kind: "exit".into(), message: text.into() });
        let case =
            Case { class: "a".into(), name: "b".into(), seconds: None, status, text: text.into() };
        let suite =
            Suite { name: "a<b".into(), seconds: 0.0, cases: vec![case], output: String::new() };
        let xml = suite.to_xml();

        assert!(xml.contains(r#"message="&lt;/failure&gt; &amp; &quot;\u{1b}[0m&quot;""#), "{xml}");
        assert!(
            xml.contains(r#"<testsuite name="a&lt;b" tests="1" failures="1" errors="0""#),
            "{xml}"
        );
    }
}
