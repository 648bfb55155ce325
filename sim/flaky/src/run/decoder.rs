//! Turns the outputs and the report of a runner into the events of its tests.

use std::io;

use sim_linux::launch::target::Supervisor;

use super::lines::{Lines, OutputStreams};
use crate::exec::{
    Ending,
    runner::{
        interface::Instrumentation,
        report::{Stream, TestEvent},
    },
};

pub(super) struct Decoder {
    instrumentation: Option<Instrumentation>,
    pub(super) outputs: OutputStreams,
    /// The events that a plug-in writes.
    plug_in: Lines,
}

impl Decoder {
    pub(super) fn new(instrumentation: Option<Instrumentation>) -> Self {
        Self { instrumentation, outputs: OutputStreams::default(), plug_in: Lines::default() }
    }

    /// Returns the files that the runner needs on its machine.
    pub(super) fn files(&self) -> &[(&'static str, Vec<u8>)] {
        self.instrumentation.as_ref().map_or(&[], |changes| &changes.files)
    }

    /// Returns whether each result comes as its test ends, and none in a report after the run.
    pub(super) fn has_results_at_once(&self) -> bool {
        self.instrumentation.as_ref().is_some_and(|changes| changes.report_path.is_none())
    }

    pub(super) fn read_plug_in(&mut self, bytes: &[u8]) -> Vec<TestEvent> {
        let invalid = |error| TestEvent::Error {
            message: format!("the runner's plug-in has written an invalid event: {error}"),
        };
        let lines = self.plug_in.extend(bytes);
        lines.iter().map(|line| serde_json::from_str(line).unwrap_or_else(invalid)).collect()
    }

    pub(super) fn read_output(&mut self, stream: Stream, bytes: &[u8]) -> Vec<TestEvent> {
        let lines = self.outputs.read(stream, bytes);

        let mut events = Vec::new();
        if let Some(changes) = &mut self.instrumentation {
            for line in lines {
                changes.reader.read_line(stream, &line, &mut events);
            }
        }
        events
    }

    /// Reads the incomplete last lines, and the report that the runner has left on its machine.
    pub(super) fn finish(
        &mut self,
        ending: &Ending,
        supervisor: &mut Supervisor,
    ) -> Vec<TestEvent> {
        let mut events = Vec::new();
        let Some(changes) = &mut self.instrumentation else { return events };
        for stream in [Stream::Stdout, Stream::Stderr] {
            if let Some(line) = self.outputs.take_rest(stream) {
                changes.reader.read_line(stream, &line, &mut events);
            }
        }

        // The reader knows whether a missing report is an error.
        let files = match changes.report_path.as_ref().map(|path| supervisor.read_report(path)) {
            Some(Ok(files)) => files,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                let message = format!("cannot read the runner's report: {error}");
                events.push(TestEvent::Error { message });
                Vec::new()
            }
            _ => Vec::new(),
        };
        changes.reader.finish(ending, &files, &mut events);
        events
    }
}
