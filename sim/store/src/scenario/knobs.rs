//! The knobs: the size constants of `kv` that a scenario may override. `sizes.txt` lists them.

use std::sync::LazyLock;

/// The files whose constants only full servers read.
const SERVER_FILES: [&str; 6] =
    ["server/", "wire", "node/io/", "node/sync/", "node/exec/export", "node/durability/group"];

/// A size constant that a scenario may override.
#[derive(Debug)]
pub(crate) struct Knob {
    pub name: &'static str,
    /// The values that the swarm chooses from.
    pub values: Vec<u64>,
    /// A knob that must be overridden together with this one.
    pub with: Option<&'static str>,
    pub is_server_only: bool,
}

/// All knobs.
pub(crate) static KNOBS: LazyLock<Vec<Knob>> = LazyLock::new(|| {
    let lines = include_str!("sizes.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(parse).collect()
});

/// Parses a line of the form `FILE NAME shrunk VALUE… [with OTHER]`. Any other line is not a knob.
fn parse(line: &'static str) -> Option<Knob> {
    let words: Vec<&str> = line.split(' ').collect();
    let [file, name, "shrunk", rest @ ..] = &words[..] else { return None };
    Some(Knob {
        name,
        values: rest.iter().map_while(|word| word.parse().ok()).collect(),
        with: line.split_once(" with ").map(|(_, other)| other),
        is_server_only: SERVER_FILES.iter().any(|prefix| file.starts_with(prefix)),
    })
}

/// Looks up a knob by its name.
pub(crate) fn named(name: &str) -> Option<&'static Knob> {
    KNOBS.iter().find(|knob| knob.name == name)
}
