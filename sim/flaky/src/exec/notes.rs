//! The lines that describe the stalls of a run, or else its order of threads.

use sim_linux::supervision::stall::{MAX_DESCRIBED_STALLS, NoteKind, OrderNote};

/// The number of switches that a report describes if there is no stall.
const MAX_DESCRIBED_SWITCHES: usize = 10;

/// Lists each stall with what has run meanwhile, or else the last switch at each place.
pub(super) fn describe(notes: impl IntoIterator<Item = OrderNote>) -> Vec<String> {
    let mut stalls: Vec<(u32, Vec<String>)> = Vec::new();
    let mut switches = Vec::new();
    for note in notes {
        match note.kind {
            NoteKind::Stall(thread) => stalls.push((thread, vec![note.text])),
            NoteKind::Meanwhile(thread) => {
                if let Some((_, lines)) = stalls.iter_mut().rfind(|(stalled, _)| *stalled == thread)
                {
                    lines.push(format!("     {}", note.text));
                }
            }
            NoteKind::Switch(place) => {
                switches.retain(|(earlier, _)| *earlier != place);
                switches.push((place, format!("  {}", note.text)));
            }
        }
    }

    let older = switches.len().saturating_sub(MAX_DESCRIBED_SWITCHES);
    let mut lines: Vec<_> = switches.into_iter().skip(older).map(|(_, line)| line).collect();
    let stalls = merge_repetitions(stalls.into_iter().map(|(_, lines)| lines));
    let earlier = stalls.len().saturating_sub(MAX_DESCRIBED_STALLS);
    lines.extend((earlier > 0).then(heading_of_last_stalls));
    lines.extend(stalls.into_iter().skip(earlier).flatten());
    lines
}

fn heading_of_last_stalls() -> String {
    format!("  (the last {MAX_DESCRIBED_STALLS} follow)")
}

/// Returns whether a line of a description is true only while its stalls are in their order.
pub(crate) fn is_heading_of_last_stalls(line: &str) -> bool {
    line == heading_of_last_stalls()
}

/// Numbers the descriptions of stalls, and merges those of one thread at one place. The longest has the most of the race.
fn merge_repetitions(stalls: impl Iterator<Item = Vec<String>>) -> Vec<Vec<String>> {
    let mut merged: Vec<(Vec<String>, usize)> = Vec::new();
    for lines in stalls {
        let Some((known, times)) = merged.iter_mut().find(|(known, _)| known[0] == lines[0]) else {
            merged.push((lines, 1));
            continue;
        };
        *times += 1;
        if lines.len() >= known.len() {
            *known = lines;
        }
    }

    let numbered = merged.into_iter().zip(1..).map(|((mut lines, times), number)| {
        let times = if times > 1 { format!(" ({times} times)") } else { String::new() };
        lines[0] = format!("  {number}. {}{times}", lines[0]);
        lines
    });
    numbered.collect()
}
