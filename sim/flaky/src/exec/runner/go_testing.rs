//! The test programs of Go's package `testing`, whose top-level tests are the unit of a search.
//!
//! `t.Parallel` and `-parallel` are the project's declarations, so parallel tests overlap in every run. They may need each other.

use std::sync::Arc;

use super::{
    go_output::{ListReader, Package, VerboseReader},
    interface::{Abilities, Instrumentation, Invocation, Order, Selection, Tests},
};

/// The user's flags that a selection replaces, or that would stop early, or limit the time of all tests together.
const REPLACED_FLAGS: [&str; 7] =
    ["bench", "benchtime", "list", "parallel", "run", "shuffle", "timeout"];
/// Those that have no value as their next word.
const REPLACED_SWITCHES: [&str; 2] = ["failfast", "v"];
/// The size of the names in a pattern. Linux limits an argument to 128 KiB.
const MAX_NAMES_BYTES: usize = 120 << 10;

/// The arguments of a test program.
struct Arguments<'a> {
    /// The names and the values of the replaced flags.
    replaced: Vec<(&'a str, &'a str)>,
    kept: Vec<String>,
}

/// One of the alternatives of `-run`.
struct Alternative<'a> {
    /// The pattern of the top-level tests.
    top: &'a str,
    /// Those of their subtests, each after a slash.
    subtests: &'a str,
}

pub(super) fn abilities(invocation: &Invocation) -> Abilities {
    let arguments = Arguments::of(invocation);
    Abilities {
        reports_begin: true,
        selects: common_subtests(arguments.pattern()).is_some(),
        // The list has no benchmark, and the search would leave out a package that has nothing else.
        lists_separately: arguments.value("bench").is_none(),
        shuffles: true,
        runs_side_by_side: arguments.parallel() != Some(1),
        ..Abilities::default()
    }
}

pub(super) fn instrument(
    invocation: &Invocation,
    selection: &Selection,
    package: Arc<Package>,
) -> Instrumentation {
    let given = Arguments::of(invocation);
    let pattern = given.pattern();

    let mut arguments = vec!["-test.v".into()];
    arguments.push(match (&selection.tests, common_subtests(pattern)) {
        (Tests::List, _) => format!("-test.list={}", top_pattern(pattern)),
        (Tests::Only(names), Some(subtests)) => format!("-test.run={}{subtests}", any_of(names)),
        _ => format!("-test.run={pattern}"),
    });
    match selection.order {
        Order::Given => {}
        Order::Reversed => arguments.push("-test.shuffle=0".into()),
        Order::Shuffled(seed) => arguments.push(format!("-test.shuffle={seed}")),
    }

    arguments.extend(given.value("parallel").map(|count| format!("-test.parallel={count}")));

    // A benchmark can fail, so it runs with the entire package. Its time means nothing here, and one iteration suffices.
    if let Some(benchmarks) = given.value("bench").filter(|_| selection.tests == Tests::All) {
        let iterations = given.value("benchtime").filter(|time| time.ends_with('x'));
        arguments.push(format!("-test.bench={benchmarks}"));
        arguments.push(format!("-test.benchtime={}", iterations.unwrap_or("1x")));
    }
    arguments.extend(given.kept);

    Instrumentation {
        arguments,
        variables: Vec::new(),
        files: Vec::new(),
        report_path: None,
        reader: match selection.tests {
            Tests::List => Box::new(ListReader::new(package)),
            _ => Box::new(VerboseReader::new(package)),
        },
    }
}

impl<'a> Arguments<'a> {
    fn of(invocation: &'a Invocation) -> Self {
        let mut arguments = Self { replaced: Vec::new(), kept: Vec::new() };
        let mut words = invocation.arguments.iter();
        while let Some(word) = words.next() {
            let flag = word.strip_prefix("-test.").or(word.strip_prefix("--test.")).unwrap_or("");
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (flag, None),
            };

            if REPLACED_FLAGS.contains(&name) {
                let value = value.or_else(|| words.next().map(String::as_str));
                arguments.replaced.push((name, value.unwrap_or("")));
            } else if !REPLACED_SWITCHES.contains(&name) {
                arguments.kept.push(word.clone());
            }
        }
        arguments
    }

    fn value(&self, flag: &str) -> Option<&'a str> {
        self.replaced.iter().rfind(|(name, _)| *name == flag).map(|(_, value)| *value)
    }

    fn pattern(&self) -> &'a str {
        self.value("run").unwrap_or("")
    }

    fn parallel(&self) -> Option<usize> {
        self.value("parallel")?.parse().ok()
    }
}

/// Splits a pattern of `-run` at the bars and the slashes that are outside brackets and parentheses.
fn alternatives_of(pattern: &str) -> Vec<Alternative<'_>> {
    let alternative = |start: usize, slash: Option<usize>, end: usize| {
        let middle = slash.unwrap_or(end);
        Alternative { top: &pattern[start..middle], subtests: &pattern[middle..end] }
    };

    let mut alternatives = Vec::new();
    let mut start = 0;
    let mut slash = None;
    let mut depth = 0_usize;
    let mut is_in_class = false;
    let mut characters = pattern.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => {
                characters.next();
            }
            '[' | ']' => is_in_class = character == '[',
            _ if is_in_class => {}
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '/' if depth == 0 => slash = slash.or(Some(index)),
            '|' if depth == 0 => {
                alternatives.push(alternative(start, slash.take(), index));
                start = index + 1;
            }
            _ => {}
        }
    }
    alternatives.push(alternative(start, slash, pattern.len()));
    alternatives
}

/// Returns the pattern for `-test.list`, which knows no subtests, and must not be empty.
fn top_pattern(pattern: &str) -> String {
    let tops = alternatives_of(pattern).into_iter().map(|one| format!("(?:{})", one.top));
    Vec::from_iter(tops).join("|")
}

/// Returns the part of a pattern that selects subtests, unless that depends on the top-level test.
fn common_subtests(pattern: &str) -> Option<&str> {
    let alternatives = alternatives_of(pattern);
    let first = alternatives[0].subtests;
    alternatives.iter().all(|other| other.subtests == first).then_some(first)
}

/// Returns a pattern for the first names that fit an argument. The others get no result, and so their turn in a further run.
fn any_of(names: &[String]) -> String {
    // A name is an identifier, and needs no escape.
    let mut size = 0;
    let fitting = names.iter().map(String::as_str).take_while(|name| {
        size += name.len() + 1;
        size <= MAX_NAMES_BYTES
    });
    format!("^(?:{})$", Vec::from_iter(fitting).join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invocation(arguments: &str) -> Invocation {
        let arguments = arguments.split_whitespace().map(String::from).collect();
        Invocation { arguments, ..Invocation::default() }
    }

    fn arguments(given: &str, tests: Tests) -> String {
        let selection = Selection { tests, ..Selection::default() };
        let package = Arc::new(Package::new("sample", &[]));
        instrument(&invocation(given), &selection, package).arguments[1..].join(" ")
    }

    #[test]
    fn names_keep_the_subtests_of_the_user() {
        const GIVEN: &str = "-test.failfast=true -test.timeout 1s -test.run=(A|B)[/|]/x/y -own 1";

        let names = Tests::Only(vec!["TestA".into(), "TestB".into()]);
        assert_eq!(arguments(GIVEN, names), "-test.run=^(?:TestA|TestB)$/x/y -own 1");
        assert_eq!(arguments(GIVEN, Tests::List), "-test.list=(?:(A|B)[/|]) -own 1");
    }

    #[test]
    fn alternatives_with_different_subtests_cannot_be_narrowed() {
        assert!(abilities(&invocation("-test.run=A/x|B/x")).selects);
        assert!(!abilities(&invocation("-test.run=A/x|B")).selects);
        assert_eq!(arguments("-test.run=A/x|B", Tests::List), "-test.list=(?:A)|(?:B)");
    }

    #[test]
    fn pattern_fits_one_argument() {
        let names = (0..20_000).map(|number| format!("TestNumber{number}")).collect();
        assert!(arguments("", Tests::Only(names)).len() < 128 << 10);
    }
}
