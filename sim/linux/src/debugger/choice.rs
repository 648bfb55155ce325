//! The program that a session debugs, and the moment at which it starts.

use std::{cmp::Reverse, path::Path, time::Duration};

use harness::low_level::{sort, text::excerpt};
use libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};

use super::{cursor::Cursor, moment::Moment};
use crate::{
    abi::Id,
    platform::recording::{Ending, Record, RecordedProgram},
    supervision::{Exit, debugging::DebugRequest},
};

/// The signals by which a program ends itself.
const CRASH_SIGNALS: [i32; 7] = [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP];
/// The number of programs that an error lists.
const MAX_LISTED: usize = 12;

pub(super) struct Node {
    pub(super) name: String,
    pub(super) starts: Vec<Record>,
}

/// The reason for the first moment of a session.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Occasion {
    Stall(Id),
    Time(Duration),
    End,
}

pub(super) struct Choice {
    pub(super) node: String,
    pub(super) cursor: Cursor,
    pub(super) moment: Moment,
    pub(super) occasion: Occasion,
}

fn has_crashed(program: &RecordedProgram) -> bool {
    matches!(program.ending, Some((Ending::Exit(Exit::Signal { number, .. }), _)) if CRASH_SIGNALS.contains(&number))
}

fn has_failed(program: &RecordedProgram) -> bool {
    matches!(program.ending, Some((Ending::Exit(exit), _)) if exit != Exit::Code(0))
}

/// Returns the programs with whose failures a start ends. A shell or a runner passes on that of its child.
fn final_failures(record: &Record) -> Vec<usize> {
    let has_exited =
        |index: &usize| matches!(record.programs[*index].ending, Some((Ending::Exit(_), _)));
    let mut exited = Vec::from_iter((0..record.programs.len()).filter(has_exited));
    sort::by_key(&mut exited, |index| Reverse(record.programs[*index].turns.last()));

    let is_main = |index: &usize| record.programs[*index].process == record.programs[0].process;
    let failures = exited.into_iter().take_while(|index| has_failed(&record.programs[*index]));
    Some(Vec::from_iter(failures)).filter(|all| all.iter().any(is_main)).unwrap_or_default()
}

/// The claims of a program to be debugged, in the order of their weight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// If the user has chosen a time: whether it is on the node of that fault or operation, and whether it runs then.
    is_on_chosen_node: bool,
    is_running: bool,
    stall_time: Option<Reverse<Duration>>,
    crash_time: Option<Duration>,
    has_failed: bool,
    is_on_suspect: bool,
    node: Reverse<usize>,
    /// Whether its start is the one that has the chosen time, or else the end.
    is_in_chosen_start: bool,
    /// A server has more turns than the scripts around it.
    turns: usize,
}

/// A program, by its indices.
#[derive(Clone, Copy)]
struct Candidate {
    node: usize,
    start: usize,
    program: usize,
}

fn candidates_of(index: usize, node: &Node, request: &DebugRequest) -> Vec<(Rank, Candidate)> {
    let is_suspect = request.suspect.as_ref() == Some(&node.name);
    let time = request.stop_at.unwrap_or(Duration::MAX);
    let has_begun = |record: &Record| record.turns.first().is_some_and(|turn| turn.time < time);
    let chosen_start = node.starts.iter().rposition(has_begun).unwrap_or(0);

    let mut candidates = Vec::new();
    for (start, record) in node.starts.iter().enumerate() {
        let failures =
            if start + 1 == node.starts.len() { final_failures(record) } else { Vec::new() };
        for (number, program) in record.programs.iter().enumerate() {
            let Some(&first) = program.turns.first() else { continue };
            let end = program.ending.map(|(_, time)| time);
            let stall = record.stall.filter(|stall| stall.program == number);
            let rank = Rank {
                is_on_chosen_node: request.stop_at.is_some() && is_suspect,
                is_running: request.stop_at.is_some()
                    && start == chosen_start
                    && record.turns[first].time < time
                    && end.is_none_or(|end| end >= time),
                stall_time: stall.map(|stall| Reverse(record.turns[stall.turn].time)),
                crash_time: end.filter(|_| has_crashed(program)),
                has_failed: failures.contains(&number),
                is_on_suspect: is_suspect,
                node: Reverse(index),
                is_in_chosen_start: start == chosen_start,
                turns: program.turns.len(),
            };
            candidates.push((rank, Candidate { node: index, start, program: number }));
        }
    }
    candidates
}

fn best_candidate(nodes: &[Node], request: &DebugRequest) -> Result<Candidate, String> {
    let program_of = |candidate: &Candidate| {
        &nodes[candidate.node].starts[candidate.start].programs[candidate.program]
    };
    let all =
        nodes.iter().enumerate().flat_map(|(index, node)| candidates_of(index, node, request));
    let mut candidates = Vec::from_iter(all);
    sort::by(&mut candidates, |(one, _), (other, _)| other.cmp(one));

    let mut ranked = candidates.iter().map(|(_, candidate)| candidate);
    let Some(wanted) = &request.process else {
        return ranked
            .next()
            .copied()
            .ok_or_else(|| "no program has run, so there is nothing to debug".into());
    };

    let is_wanted = |candidate: &&Candidate| {
        let program = program_of(candidate);
        program.name == *wanted
            || program.process.to_string() == *wanted
            || Path::new(&program.executable).ends_with(wanted)
    };
    ranked.clone().find(is_wanted).copied().ok_or_else(|| {
        let label = |program: &RecordedProgram| {
            format!("{} ({})", program.process, excerpt(program.name.as_bytes()))
        };
        let listed = Vec::from_iter(ranked.take(MAX_LISTED).map(program_of).map(label));
        format!(
            "--process: the run has no process `{}`; it has {}",
            excerpt(wanted.as_bytes()),
            listed.join(", ")
        )
    })
}

pub(super) fn choose(mut nodes: Vec<Node>, request: &DebugRequest) -> Result<Choice, String> {
    let chosen = best_candidate(&nodes, request)?;
    let Node { name, starts } = nodes.swap_remove(chosen.node);
    let executable = starts[chosen.start].programs[chosen.program].executable.clone();
    let stall = starts[chosen.start].stall.filter(|stall| stall.program == chosen.program);

    // In each other start, the session follows the busiest process of the same program.
    let mut programs = Vec::new();
    for (start, record) in starts.into_iter().enumerate() {
        let same = (0..record.programs.len()).filter(|index| {
            let program = &record.programs[*index];
            program.executable == executable && !program.turns.is_empty()
        });
        let busiest = same.max_by_key(|index| record.programs[*index].turns.len());
        let program = if start == chosen.start { Some(chosen.program) } else { busiest };
        programs.extend(program.map(|program| (start + 1, record, program)));
    }

    let cursor = Cursor::new(programs);
    let start = cursor.starts().iter().find(|start| start.number == chosen.start + 1);
    let start = start.expect("the chosen start has the program");
    let own_turns = &start.program().turns;
    let (passed, occasion) = match (request.stop_at, stall) {
        (Some(time), _) => {
            let is_earlier = |index: &usize| start.player.record.turns[*index].time < time;
            (own_turns.partition_point(is_earlier), Occasion::Time(time))
        }
        (None, Some(stall)) => {
            (own_turns.partition_point(|index| *index <= stall.turn), Occasion::Stall(stall.thread))
        }
        (None, None) => (own_turns.len(), Occasion::End),
    };

    let first = start.turns.start;
    let moment = if passed == 0 {
        Moment::start_of(first)
    } else {
        cursor.last_moment_of(first + passed - 1)
    };
    Ok(Choice { node: name, cursor, moment, occasion })
}
