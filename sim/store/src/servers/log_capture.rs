//! Capture of the servers' log lines and journal events, for the story of a run.
//!
//! The *story* is the readable account of a run. Only `tracing` events enter it, so the methods for spans do nothing.

use std::{
    fmt::{Debug, Write as _},
    path::Path,
    sync::Arc,
};

use kv::core::{
    env::Entry,
    record::{Record as KeyRecord, Version},
    time::Timestamp,
    types::{Key, NodeId, Value},
};
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
    subscriber::{DefaultGuard, set_default},
};

use super::{
    cluster::node_on,
    recorder::{JournalEvent, Recorder},
};

/// The target of the events in which the simulated platform reports the work of a journal.
const JOURNAL_TARGET: &str = "kv::simulated_journal";
/// The modules that log the opening and closing of connections between servers.
const LINK_TARGETS: [&str; 2] = ["kv::server::cluster::dialer", "kv::server::cluster::transport"];
/// The module that warns of a node without protection, as every simulated one is.
const EXPOSURE_TARGET: &str = "kv::server::lifecycle::serve::reload";

/// A subscriber for the log lines of all servers on this thread.
struct LogCapture {
    recorder: Arc<Recorder>,
    /// The run's temporary directory. Its name is random, so a story shows `DATA` instead.
    dir: String,
}

/// Records the servers' log lines until the guard is dropped.
pub fn capture_logs(recorder: &Arc<Recorder>, dir: &Path) -> DefaultGuard {
    set_default(LogCapture { recorder: recorder.clone(), dir: dir.display().to_string() })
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

/// The fields of a journal event.
#[derive(Default)]
struct JournalFields {
    /// The journal's operation: `append`, `write`, `commit` or `fsync`.
    step: String,
    /// This field and the next three describe an appended record. A tombstone has no value.
    key: String,
    value: Option<String>,
    timestamp: u64,
    /// The node id in the record's version.
    issuer: u64,
    /// The file of a write or an fsync.
    file: u64,
}

impl Visit for JournalFields {
    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "step" => self.step = value.into(),
            "key" => self.key = value.into(),
            "value" => self.value = Some(value.into()),
            _ => {}
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "timestamp" => self.timestamp = value,
            "issuer" => self.issuer = value,
            "file" => self.file = value,
            _ => {}
        }
    }
}

/// Reads an event with the target [`JOURNAL_TARGET`].
fn journal_event(event: &Event<'_>) -> Option<JournalEvent> {
    let mut fields = JournalFields::default();
    event.record(&mut fields);

    Some(match fields.step.as_str() {
        "append" => {
            let node = NodeId(u32::try_from(fields.issuer).ok()?);
            let version = Version { timestamp: Timestamp(fields.timestamp), node };
            let record = KeyRecord { version, value: fields.value.as_deref().map(Value::trusted) };
            JournalEvent::Append(Entry::Record(Key::trusted(&fields.key), record))
        }
        "write" => JournalEvent::Write(fields.file),
        "commit" => JournalEvent::Commit,
        "fsync" => JournalEvent::Fsync(fields.file),
        _ => return None,
    })
}

impl Subscriber for LogCapture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && *metadata.level() <= Level::INFO
            && metadata.target().starts_with("kv")
            && metadata.target() != EXPOSURE_TARGET
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let node = node_on(pipes::machine());
        let target = event.metadata().target();
        if target == JOURNAL_TARGET {
            if let Some(event) = journal_event(event)
                && let Some(node) = node
            {
                self.recorder.journal(node, event);
            }
            return;
        }

        let is_link = LINK_TARGETS.contains(&target);
        // Before the first operation, every pair of servers connects, which explains nothing.
        if is_link && *event.metadata().level() == Level::INFO && self.recorder.operations() == 0 {
            return;
        }

        let prefix = node.map_or_else(String::new, |node| format!("n{node}: "));
        let mut message = Message::default();
        event.record(&mut message);
        let label = if is_link { "link" } else { "log" };
        let line = format!("{prefix}{}{}", message.text, message.fields);
        self.recorder.narrate(label, line.replace(&self.dir, "DATA"));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
