//! The faults of a run as they have happened, for its checks.
//!
//! A plan does not state them: a fault may wait for a site that no node reaches, and a crash may be a kill or a power failure.

use std::ops::Range;

use crate::input::fault_titles::POWER_FAILURE;

/// The name of a downtime that no crash has caused.
pub const EXIT: &str = "exit";

/// The event by which a fault ends.
#[derive(Clone, Copy, PartialEq)]
pub enum Ending {
    /// No later event ends it.
    Immediate,
    /// The end of the run's fault with this index.
    Fault(usize),
    /// The next start of this node.
    Start(u32),
    /// The return of the nodes that stay cut off after healing.
    Return,
}

/// A fault that has begun. Its times count from the start of the run.
pub struct LoggedFault {
    pub name: &'static str,
    pub nodes: Vec<u32>,
    pub began_us: u64,
    pub ended_us: Option<u64>,
    ending: Ending,
}

/// The faults in the order of their starts.
#[derive(Default)]
pub struct FaultLog(Vec<LoggedFault>);

impl FaultLog {
    pub fn faults(&self) -> &[LoggedFault] {
        &self.0
    }

    pub(crate) fn begin(
        &mut self,
        name: &'static str,
        nodes: Vec<u32>,
        at_us: u64,
        ending: Ending,
    ) {
        let ended_us = (ending == Ending::Immediate).then_some(at_us);
        self.0.push(LoggedFault { name, nodes, began_us: at_us, ended_us, ending });
    }

    /// Records a fault whose end is already known.
    pub(crate) fn add_span(&mut self, name: &'static str, node: u32, span_us: Range<u64>) {
        self.0.push(LoggedFault {
            name,
            nodes: vec![node],
            began_us: span_us.start,
            ended_us: Some(span_us.end),
            ending: Ending::Immediate,
        });
    }

    /// Records that a node goes down. If it is down already, it has only its page cache left to lose.
    pub(crate) fn begin_downtime(&mut self, name: &'static str, node: u32, at_us: u64) {
        let has_no_effect = self
            .open(Ending::Start(node))
            .any(|earlier| name != POWER_FAILURE || earlier.name == POWER_FAILURE);
        if !has_no_effect {
            self.begin(name, vec![node], at_us, Ending::Start(node));
        }
    }

    pub fn end(&mut self, ending: Ending, at_us: u64) {
        for fault in self.open(ending) {
            fault.ended_us = Some(at_us);
        }
    }

    fn open(&mut self, ending: Ending) -> impl Iterator<Item = &mut LoggedFault> {
        self.0.iter_mut().filter(move |fault| fault.ending == ending && fault.ended_us.is_none())
    }
}
