//! The table of a stack's services and their faults, as text.

use sim_engine::{record::tally::Tally, util::sort};

use crate::verdict::role_faults::{self, Row};

/// The maximum number of rows below the heads. With more, a pass would not fit on a screen.
const MAX_ROWS: usize = 6;

/// The maximum length of a name, with which a row fits in 80 columns.
const MAX_NAME_CHARS: usize = 20;

/// Returns the lines of the table. If it cannot have all roles, those with the fewest faults get rows, and the others share one.
pub(super) fn lines(tally: &Tally) -> Vec<String> {
    let mut rows = role_faults::rows(tally);
    if rows.is_empty() {
        return Vec::new();
    }

    let others = format!("{} others", (rows.len() + 1).saturating_sub(MAX_ROWS));
    if rows.len() > MAX_ROWS {
        sort::by_key(&mut rows, |row| row.counts.iter().sum::<u64>());
        let rest = rows.split_off(MAX_ROWS - 1);
        let sum = |column: usize| rest.iter().map(|row| row.counts[column]).sum();
        rows.push(Row { role: &others, counts: (0..rest[0].counts.len()).map(sum).collect() });
    }

    let heads = role_faults::heads();
    let width = rows.iter().map(|row| row.role.len()).fold("faults of".len(), usize::max);
    let width = width.min(MAX_NAME_CHARS);
    let line = |name: &str, cells: Vec<String>| {
        let cells =
            cells.iter().zip(&heads).map(|(cell, head)| format!("  {cell:>0$}", head.len()));
        format!("{name:width$.width$}{}", String::from_iter(cells))
    };

    let cell = |count: &u64| if *count == 0 { "-".into() } else { count.to_string() };
    let mut lines = vec![line("faults of", heads.iter().copied().map(String::from).collect())];
    lines.extend(rows.iter().map(|row| line(row.role, row.counts.iter().map(cell).collect())));
    lines
}
