//! The size constants of `kv` against `sim/store/src/scenario/sizes.txt`, which says how the simulations get past each one.
//! Sources are read as text, which relies on rustfmt's layout. Test-only code is ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use source_checks::documents::{self, root};

const LIST: &str = "sim/store/src/scenario/sizes.txt";
const INTEGERS: [&str; 12] =
    ["u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64", "i128", "isize"];

/// The code of each file, by its path under `kv/src`.
pub type Sources = BTreeMap<String, String>;

/// A line of the list.
pub struct Entry<'a> {
    /// A file, or a directory with a final slash.
    pub path: &'a str,
    pub names: &'a str,
    pub kind: &'a str,
    /// The reason, or the values of a knob.
    pub detail: &'a str,
}

impl<'a> Entry<'a> {
    /// Splits at single spaces, as the simulation does. Missing fields are empty.
    pub fn parse(line: &'a str) -> Self {
        let mut fields = line.splitn(4, ' ');
        let [path, names, kind, detail] = [(); 4].map(|()| fields.next().unwrap_or_default());
        Self { path, names, kind, detail }
    }

    pub fn is_directory(&self) -> bool {
        self.names == "*" && self.path.ends_with('/')
    }

    pub fn covers(&self, path: &str, name: &str) -> bool {
        if self.is_directory() {
            path.starts_with(self.path)
        } else {
            path == self.path && self.names.split(',').any(|listed| listed == name)
        }
    }

    /// Describes what the line names that does not exist.
    fn stale(&self, sources: &Sources) -> Option<String> {
        if self.is_directory() {
            let exists = sources.keys().any(|path| path.starts_with(self.path));
            return (!exists).then(|| "no such directory".into());
        }
        let Some(code) = sources.get(self.path) else { return Some("no such file".into()) };
        let is_gone = |name: &&str| !constants(code).any(|other| other == *name);
        let gone: Vec<&str> = self.names.split(',').filter(is_gone).collect();
        (!gone.is_empty()).then(|| format!("no integer constant {}", gone.join(", ")))
    }

    /// Describes what is wrong with the reason or the knob. `knobs` has the names of all `shrunk` lines.
    fn flaw(&self, knobs: &[&str], read: &BTreeSet<&str>) -> Option<&'static str> {
        let (values, with) = match self.detail.split_once(" with ") {
            Some((values, other)) => (values, Some(other)),
            None => (self.detail, None),
        };
        Some(match self.kind {
            "reached" | "fixed" => return self.detail.trim().is_empty().then_some("no reason"),
            "shrunk" if self.names.contains([',', '*']) => "each knob needs a line of its own",
            "shrunk" if values.split(' ').any(|it| it.parse::<u64>().is_err()) => {
                "expected integers after `shrunk`"
            }
            "shrunk" if with.is_some_and(|other| !knobs.contains(&other)) => "`with` names no knob",
            "shrunk" if knobs.iter().filter(|name| **name == self.names).count() > 1 => {
                "another knob has this name"
            }
            "shrunk" if !read.contains(self.names) => "never read through `knob!`",
            "shrunk" => return None,
            _ => "expected `shrunk`, `reached` or `fixed`",
        })
    }
}

/// Removes comment lines, and the items under `#[cfg(test)]`.
fn production_code(text: &str) -> String {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut code = Vec::new();
    while let Some(line) = lines.next() {
        let Some(indent) = line.find("#[cfg(test)]").or_else(|| line.find("#[cfg(all(test,"))
        else {
            code.push(line);
            continue;
        };
        // The last line of an item is indented no further than its first.
        lines.find(|line| {
            line.ends_with(['}', ';', ',']) && line.len() - line.trim_start().len() <= indent
        });
    }
    code.join("\n")
}

/// Iterates over the names of a file's integer constants.
pub fn constants(code: &str) -> impl Iterator<Item = &str> {
    code.lines().filter_map(|line| {
        let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
        INTEGERS.contains(&rest.split_once(" =")?.0).then_some(name)
    })
}

/// Adds the files under a directory, whose path under `kv/src` is `prefix`. Aliases only rename other constants.
fn read_sources(directory: &Path, prefix: &str, sources: &mut Sources) {
    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let path = entry.expect("the directory is readable").path();
        let name = path.file_name().expect("an entry has a name").to_string_lossy();
        if path.is_dir() && name != "tests" {
            read_sources(&path, &format!("{prefix}{name}/"), sources);
        } else if name.ends_with(".rs") && name != "tests.rs" {
            let text = fs::read_to_string(&path).expect("the file is readable");
            sources.insert(format!("{prefix}{name}"), production_code(&text));
        }
    }
}

/// Reads the production code of `kv`.
pub fn kv_sources() -> Sources {
    let mut sources = Sources::new();
    read_sources(&root().join("kv/src"), "", &mut sources);
    sources
}

/// Describes every disagreement between the list and the sources.
fn problems(list: &str, sources: &Sources) -> Vec<String> {
    let lines = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let entries: Vec<Entry<'_>> = lines.map(Entry::parse).collect();
    let knobs: Vec<&str> =
        entries.iter().filter(|it| it.kind == "shrunk").map(|it| it.names).collect();
    let calls = sources.values().flat_map(|code| code.split("knob!(").skip(1));
    let read: BTreeSet<&str> = calls.filter_map(|rest| Some(rest.split_once(')')?.0)).collect();

    let mut problems = Vec::new();
    for (path, code) in sources {
        let unlisted =
            constants(code).filter(|name| !entries.iter().any(|it| it.covers(path, name)));
        problems.extend(unlisted.map(|name| format!("{path} {name}: not listed")));
    }
    for entry in &entries {
        let problem = entry.stale(sources).or_else(|| entry.flaw(&knobs, &read).map(String::from));
        problems.extend(problem.map(|what| format!("{} {}: {what}", entry.path, entry.names)));
    }
    let unshrunk = read.iter().filter(|name| !knobs.contains(name));
    problems.extend(unshrunk.map(|name| format!("knob!({name}): not listed as `shrunk`")));
    problems
}

#[test]
fn every_size_constant_is_shrunk_reached_or_explained() {
    let problems = problems(&documents::read(LIST), &kv_sources());
    assert!(problems.is_empty(), "update {LIST}, whose header has the format: {problems:#?}");
}

#[test]
fn unlisted_constant_is_reported_unless_only_tests_have_it() {
    let text = "\
const LISTED: usize = 1;
// const COMMENTED: usize = 2;
#[cfg(test)]
mod tests {
    fn helper() {}
    const OF_TESTS: u32 = 3;
}
#[cfg(test)]
mod more_tests;
impl Queue {
    const NAME: &str = \"queue\";
    pub(crate) const NEW: u64 =
        4;
}";
    let sources = Sources::from([("a.rs".into(), production_code(text))]);
    assert_eq!(problems("a.rs LISTED fixed a ratio", &sources), ["a.rs NEW: not listed"]);
}

#[test]
fn stale_lines_missing_reasons_and_broken_knobs_are_reported() {
    let code = "const KNOB: u8 = 9;\nconst PLAIN: u8 = knob!(KNOB);";
    let sources = Sources::from(["a/b.rs", "a/c.rs"].map(|path| (path.into(), code.into())));
    let valid = "a/ * fixed not simulated\na/b.rs KNOB shrunk 1 2";
    assert!(problems(valid, &sources).is_empty());
    assert_eq!(problems("a/ * fixed why", &sources), ["knob!(KNOB): not listed as `shrunk`"]);
    for (line, expected) in [
        ("b/ * fixed why", "no such directory"),
        ("a/d.rs PLAIN fixed why", "no such file"),
        ("a/b.rs PLAIN,GONE fixed why", "no integer constant GONE"),
        ("a/b.rs PLAIN fixed", "no reason"),
        ("a/b.rs PLAIN reached ", "no reason"),
        ("a/b.rs PLAIN ignored why", "expected `shrunk`, `reached` or `fixed`"),
        ("a/c.rs KNOB,PLAIN shrunk 1", "each knob needs a line of its own"),
        ("a/b.rs PLAIN shrunk", "expected integers after `shrunk`"),
        ("a/b.rs PLAIN shrunk 1 with GONE", "`with` names no knob"),
        ("a/c.rs KNOB shrunk 1", "another knob has this name"),
        ("a/b.rs PLAIN shrunk 1 with KNOB", "never read through `knob!`"),
    ] {
        let found = problems(&format!("{valid}\n{line}"), &sources);
        assert!(found.last().is_some_and(|it| it.ends_with(expected)), "{line}: {found:?}");
    }
}
