//! Capture of the servers' log lines, for the story of a run.

use std::{
    fmt::{Debug, Write as _},
    sync::Arc,
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
    subscriber::{DefaultGuard, set_default},
};

use super::{cluster::node_on, recorder::Recorder};

/// A subscriber for the log lines of all servers on this thread.
struct LogCapture(Arc<Recorder>);

/// Records the servers' log lines until the guard is dropped.
pub fn capture_logs(recorder: &Arc<Recorder>) -> DefaultGuard {
    set_default(LogCapture(recorder.clone()))
}

/// The message of a log line, and its other fields as ` name=value`.
#[derive(Default)]
struct Message {
    text: String,
    fields: String,
}

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.text, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && *metadata.level() <= Level::INFO
            && metadata.target().starts_with("kv")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let prefix =
            node_on(pipes::machine()).map_or_else(String::new, |node| format!("n{node}: "));
        let mut message = Message::default();
        event.record(&mut message);
        self.0.logged(&format!("{prefix}{}{}", message.text, message.fields));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
