//! The dump of its threads that a JVM prints at SIGQUIT.

use litemap::LiteMap;

use super::classes::ClassName;
use crate::{
    abi::Id,
    code::{Frame, Origin},
};

/// The heading of the part that follows the threads and their deadlocks.
const END: &str = "\nHeap\n";

pub(crate) struct DumpedThread {
    pub(crate) name: String,
    /// Those outside the runtime.
    pub(crate) frames: Vec<Frame>,
    /// The method of the runtime that the innermost of them has called, such as `Thread.join`.
    pub(crate) callee: Option<String>,
    /// The thread that holds the lock for which it waits.
    pub(crate) blocker: Option<Id>,
}

pub(crate) fn is_complete(dump: &str) -> bool {
    dump.contains(END)
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// Returns the kernel's id of the thread that a paragraph describes. It is hexadecimal before Java 19.
fn id_of(paragraph: &str) -> Option<Id> {
    let number = between(paragraph, " nid=", " ")?;
    match number.strip_prefix("0x") {
        Some(digits) => Id::from_str_radix(digits, 16).ok(),
        None => number.parse().ok(),
    }
}

/// Parses a paragraph that begins with the name of its thread.
fn parse_thread(paragraph: &str) -> Option<DumpedThread> {
    let (name, _) = paragraph.lines().next()?.rsplit_once('"')?;
    let mut frames = Vec::new();
    let mut callee = None;

    // A frame is like `at shop.Cart.add(module@1/Cart.java:12)`.
    for line in paragraph.lines().filter_map(|line| line.strip_prefix("\tat ")) {
        let (path, position) = line.trim_end_matches(')').split_once('(')?;
        let (class, method) = path.rsplit_once('.')?;
        let class = ClassName(class.into());
        let function = format!("{}.{method}", class.without_package());

        let source = position.rsplit('/').next()?.split_once(':').filter(|_| !class.is_runtime());
        if let Some((file, number)) = source {
            let file = class.in_package(file);
            frames.push(Frame::at_line(
                Some(function),
                &file,
                number.parse().ok()?,
                Origin::Project,
            ));
        } else if frames.is_empty() {
            callee = Some(function);
        }
    }
    Some(DumpedThread { name: name.into(), frames, callee, blocker: None })
}

/// Returns whether a thread holds a monitor. One that waits on it has released it, although it is listed as locked.
fn holds(paragraph: &str, monitor: &str) -> bool {
    let has = |verb: &str| paragraph.contains(&format!("{verb} <{monitor}>"));
    has("- locked") && !has("- waiting on") && !has("in wait()")
}

/// Returns the threads that run code outside the runtime.
pub(crate) fn parse(dump: &str) -> LiteMap<Id, DumpedThread> {
    let paragraphs = Vec::from_iter(dump.split("\n\"").skip(1));
    let listed = Vec::from_iter(paragraphs.iter().filter_map(|text| {
        let text = text.split("\n\n").next()?;
        Some((id_of(text)?, text))
    }));

    // The owner of a lock of `java.util.concurrent` is only in the description of a deadlock.
    let blocker_in_deadlock = |name: &str| {
        let start = format!("{name}\":");
        let text = paragraphs.iter().find(|text| text.starts_with(&start))?;
        let owner = format!("{}\" ", between(text, "held by \"", "\"")?);
        listed.iter().find(|(_, other)| other.starts_with(&owner))
    };
    let blocker_at_monitor = |text: &str| {
        let monitor = between(text, "- waiting to lock <", ">")?;
        listed.iter().find(|(_, other)| holds(other, monitor))
    };

    let mut threads = LiteMap::new();
    for (id, text) in &listed {
        let Some(thread) = parse_thread(text).filter(|thread| !thread.frames.is_empty()) else {
            continue;
        };
        let blocker = blocker_at_monitor(text).or_else(|| blocker_in_deadlock(&thread.name));
        threads.insert(*id, DumpedThread { blocker: blocker.map(|(id, _)| *id), ..thread });
    }
    threads
}
