//! The logs of a run's programs, for its page.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use crate::{
    events::{annotation::Annotation, log::StoryEvents},
    interface::system::System,
    util::text::ms,
};

/// The maximum size of one node's log on a page. It keeps the end.
const MAX_BYTES: usize = 4 << 20;

#[derive(Default)]
struct NodeLog {
    lines: VecDeque<String>,
    bytes: usize,
    omitted: usize,
}

/// Returns the log of each node that has one, with the time before each line.
pub(super) fn logs<S: System>(events: &StoryEvents<S>) -> Value {
    let mut logs = BTreeMap::<u32, NodeLog>::new();
    for (at, event) in events {
        let Some(Annotation::Log { node, text }) = Annotation::of(event) else { continue };
        let line = format!("{:>11}  {text}\n", ms(*at));

        let log = logs.entry(node).or_default();
        log.bytes += line.len();
        log.lines.push_back(line);
        while log.bytes > MAX_BYTES
            && let Some(oldest) = log.lines.pop_front()
        {
            log.bytes -= oldest.len();
            log.omitted += 1;
        }
    }

    let describe = |(node, log): (u32, NodeLog)| json!({ "lane": format!("n{node}"), "text": String::from_iter(log.lines), "omitted": log.omitted });
    logs.into_iter().map(describe).collect()
}
