//! The debugger of `replay --gdb`.

use std::any::Any;

use harness::guest::DebugSession;
use sim_linux::{
    launch::target::{Recording, debug},
    supervision::debugging::{DebugRequest, StoryLine},
};

pub(super) fn run(session: DebugSession) -> Result<(), String> {
    let story = session.story().map(|(time, text)| StoryLine { time, text: text.into() });
    let request = DebugRequest {
        port: session.port(),
        process: session.process().map(String::from),
        stop_at: session.stop_at(),
        suspect: session.suspect().map(String::from),
        story: story.collect(),
        hash: session.hash(),
    };

    let nodes = session.into_nodes().into_iter();
    let nodes = nodes.map(|(name, starts)| (name, starts.into_iter().map(downcast).collect()));
    debug(nodes.collect(), &request)
}

fn downcast(recording: Box<dyn Any + Send>) -> Recording {
    *recording.downcast().expect("an instance exports only this type")
}
