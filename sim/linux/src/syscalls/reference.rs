//! Generates the tables of the reference page.

use std::{collections::BTreeMap, sync::LazyLock};

use super::{
    dispatch::TABLE,
    row::{Row, Support},
    table::sections,
};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/orrery-sim/system-calls.md");
const MARKER: &str =
    "<!-- The rest of this page is generated from the table of system calls. -->\n";

fn level_of(support: &Support) -> String {
    match support {
        Support::Emulated(_) => "Emulated".into(),
        Support::Partial(_) => "Partial".into(),
        Support::Ignored => "Ignored".into(),
        Support::PassedThrough => "Passed through".into(),
        Support::Refused(error) => format!("Refused with {error:?}"),
    }
}

/// Formats a section. Calls with the same level and note share a line.
fn section(title: &str, rows: &[Row]) -> String {
    let mut lines: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for row in rows {
        lines.entry((level_of(&row.support), row.note)).or_default().push(row.call.to_string());
    }

    let mut text = format!("\n## {title}\n\n| Calls | Support | Note |\n| --- | --- | --- |\n");
    for ((level, note), calls) in lines {
        text += &format!("| {} | {level} | {note} |\n", calls.join(", "));
    }
    text
}

#[test]
fn reference_page_matches_the_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, tables) = page.split_once(MARKER).expect("the page has its marker");
    let expected: String = sections().iter().map(|(title, rows)| section(title, rows)).collect();

    if std::env::var_os("RENEW_DOCS").is_some() {
        std::fs::write(PAGE, [introduction, MARKER, &expected].concat()).unwrap();
    } else {
        assert!(tables == expected, "{PAGE} is out of date; run this test with RENEW_DOCS=1");
    }
}

#[test]
fn each_call_has_one_row_and_each_difference_a_note() {
    LazyLock::force(&TABLE);

    for row in sections().iter().flat_map(|(_, rows)| rows) {
        let is_emulated = matches!(row.support, Support::Emulated(_));
        assert!(is_emulated || !row.note.is_empty(), "{} has no note", row.call);
    }
}
