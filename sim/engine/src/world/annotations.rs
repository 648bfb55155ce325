//! The annotations that the world adds for stories and reports: journal activity, and messages with a scheduled fate.

use crate::{
    events::{annotation::Annotation, log::StoryEvent},
    input::network::Fate,
    world::{cluster::World, invariant::HasInvariants},
};

impl<S: HasInvariants> World<S> {
    /// Annotates the entries of a node's journal from index `from` on.
    #[inline]
    pub(super) fn annotate_appends(&mut self, node: u32, from: usize) {
        let logs_entries = S::logs_entries(&self.setup);
        if !self.log.keeps_text() && !logs_entries {
            return;
        }

        let Some(host) = self.hosts.get(node) else { return };
        let shared = host.io.0.borrow();
        for (position, entry) in (from as u64 + 1..).zip(shared.journal.since(from)) {
            let text = S::show_entry(entry);
            if logs_entries {
                self.log.record_line(self.at, &format!("n{node} appends {text}"));
            } else {
                self.log.write_detail(self.at, &format_args!("n{node} appends {text}"));
            }
            self.log.annotate(self.at, || Annotation::Append { node, position, text });
        }
    }

    /// Annotates the message just sent, if the scenario's schedule decided its fate.
    #[inline]
    pub(super) fn annotate_fate(&mut self, id: u64, from: u32, to: u32, message: &S::Message) {
        let Some(fate) = self.network.take_scheduled_fate() else { return };
        // The timing of an acknowledgement explains nothing to a reader, although its loss may.
        if fate != Fate::Lost && S::summarize_segment(message).is_some_and(|it| it.is_control) {
            return;
        }

        if !S::is_told(message) {
            // The log left this message out of the story, which needs it after all.
            self.log.tell(self.at, || StoryEvent::Sent(id, from, to, message.clone(), fate));
        }
        self.log.annotate(self.at, || Annotation::Necessary { message: id });
    }
}
