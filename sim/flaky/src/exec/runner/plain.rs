//! A command that is not a known runner.

use harness::low_level::text::excerpt;

use super::{
    interface::{Instrumentation, Invocation, Runner, Selection},
    junit_xml::JunitFiles,
    report::{Reader, TestEvent},
};
use crate::exec::outcome::Ending;

pub(crate) struct Plain {
    /// The JUnit file that it writes, or a directory of them. Without one, it counts as one test.
    pub(crate) junit_path: Option<String>,
}

impl Runner for Plain {
    fn name(&self) -> &'static str {
        "command"
    }

    fn instrument(&self, invocation: &Invocation, _: &Selection) -> Option<Instrumentation> {
        let path = self.junit_path.as_ref()?;
        Some(Instrumentation {
            arguments: invocation.arguments.clone(),
            variables: Vec::new(),
            files: Vec::new(),
            report_path: Some(path.clone()),
            reader: Box::new(ResultsReader { path: excerpt(path.as_bytes()) }),
        })
    }
}

struct ResultsReader {
    path: String,
}

impl Reader for ResultsReader {
    fn finish(&mut self, _: &Ending, files: &[Vec<u8>], events: &mut Vec<TestEvent>) {
        let path = &self.path;
        if files.is_empty() {
            let message = format!("the command has written no JUnit report to {path}");
            events.push(TestEvent::Error { message });
        }

        let mut reports = JunitFiles::default();
        for file in files {
            if let Err(cause) = reports.read(file, events) {
                let message = format!("cannot read a JUnit report in {path}: {cause}");
                events.push(TestEvent::Error { message });
            }
        }
    }
}
