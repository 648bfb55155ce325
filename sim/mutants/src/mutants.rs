//! Sampling mutants, and writing the one source tree that contains them all.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::Path,
    process::Output,
};

use anyhow::{Context as _, Result, bail, ensure};
use harness::Random;
use planted::tree::{MADSIM, cargo, lay};
use serde_json::Value;

use crate::sites::{self, Site};

/// The directory that is mutated.
const CORE: &str = "kv/src/core";

/// A mutation and its location.
#[derive(Clone, Debug)]
pub struct Mutant {
    /// The number that enables it.
    pub number: u32,
    /// The path of its file, relative to the workspace.
    pub file: String,
    /// The mutation.
    pub site: Site,
    /// The text of its first line.
    pub line: String,
    /// The hash of the unmutated file, excluding its tests.
    pub file_hash: u64,
}

impl Mutant {
    /// Describes the mutant, with its line number.
    pub fn name(&self) -> String {
        let Self { file, site, .. } = self;
        format!("{file}:{}: `{}` becomes {}", site.lines.start(), site.was, site.becomes)
    }

    /// Identifies the mutant without a line number, so that it survives edits elsewhere in the file.
    pub fn place(&self) -> String {
        let Self { file, site, line, .. } = self;
        format!("{file}: {line}: `{}` becomes {}", site.was, site.becomes)
    }

    /// Returns a unique key for the cache.
    pub fn key(&self) -> String {
        format!("{} {:?}", self.file, self.site)
    }
}

/// A sample of mutants, with the sources that it was drawn from.
pub struct Sample {
    /// The mutants.
    pub mutants: Vec<Mutant>,
    /// The number of possible mutants.
    pub candidates: usize,
    /// The contents of the core's files, by path.
    texts: BTreeMap<String, String>,
}

fn number(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

/// Samples `count` of all possible mutants of the core.
///
/// # Errors
///
/// A file cannot be read.
pub fn draw(root: &Path, words: &[String], count: usize, seed: u64) -> Result<Sample> {
    let mut all = Vec::new();
    let mut texts = BTreeMap::new();
    let is_selected =
        |file: &String| words.is_empty() || words.iter().any(|word| file.contains(word));
    for file in files(root, CORE)? {
        let text = fs::read_to_string(root.join(&file)).with_context(|| file.clone())?;
        let sites = sites::find(&text).with_context(|| file.clone())?;
        let without_tests = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        let lines = text.lines().collect::<Vec<_>>();
        let number = number(without_tests);
        all.extend(sites.into_iter().filter(|_| is_selected(&file)).map(|site| Mutant {
            number: 0,
            file: file.clone(),
            line: lines[site.lines.start() - 1].trim().to_string(),
            site,
            file_hash: number,
        }));
        texts.insert(file, text);
    }
    let candidates = all.len();
    all = shuffled(all, seed);
    all.truncate(count);
    all.sort_by(|a, b| (&a.file, a.site.lines.start()).cmp(&(&b.file, b.site.lines.start())));
    for (number, mutant) in (1..).zip(&mut all) {
        mutant.number = number;
    }
    Ok(Sample { mutants: all, candidates, texts })
}

/// Shuffles mutants by seed. Each one's rank is independent of the others, so most of a sample stays the same when the
/// core changes.
pub fn shuffled(mut mutants: Vec<Mutant>, seed: u64) -> Vec<Mutant> {
    let rank = |mutant: &Mutant| Random::new(seed, &mutant.place()).random_range(0..u64::MAX);
    mutants.sort_by_cached_key(rank);
    mutants
}

/// Lists the files of a directory recursively, excluding tests.
fn files(root: &Path, dir: &str) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let entries = fs::read_dir(root.join(dir)).with_context(|| dir.to_string())?;
    let names: Result<BTreeSet<String>, _> =
        entries.map(|entry| entry.map(|e| e.file_name().to_string_lossy().into_owned())).collect();
    for name in names? {
        let path = format!("{dir}/{name}");
        if ["tests", "tests.rs", "properties.rs"].contains(&name.as_str()) {
            continue;
        }
        if root.join(&path).is_dir() { found.extend(files(root, &path)?) } else { found.push(path) }
    }
    Ok(found)
}

/// Writes the tree with all sampled mutants, dropping those that do not compile.
///
/// # Errors
///
/// The build fails for a reason other than a mutant.
pub fn plant(
    root: &Path,
    tree: &Path,
    draw: Sample,
    progress: impl Fn(String),
) -> Result<Vec<Mutant>> {
    let Sample { mut mutants, texts, .. } = draw;
    loop {
        lay(root, tree, &changed(&texts, &mutants))?;
        progress(format!("{} mutants: dropping those that do not compile", mutants.len()));
        let (mut command, _) = cargo(tree, "check", MADSIM, "target");
        command.args(["-p", "kv", "--no-default-features", "--lib", "--message-format=json"]);
        let checked = command.output().context("cannot run cargo")?;
        if checked.status.success() {
            return Ok(mutants);
        }
        let error_lines = compile_error_lines(&checked);
        let before = mutants.len();
        // The compiler may report the error on a nearby line.
        for reach in [0, 1, 3, 10, 30] {
            if mutants.len() == before {
                mutants.retain(|mutant| !is_near(&error_lines, mutant, reach));
            }
        }
        let output = String::from_utf8_lossy(&checked.stderr);
        ensure!(mutants.len() < before, "the core does not build:\n{output}");
        if mutants.is_empty() {
            bail!("no mutant builds:\n{output}");
        }
    }
}

/// Returns whether a compile error is within `reach` lines of a mutant.
fn is_near(error_lines: &BTreeMap<String, BTreeSet<usize>>, mutant: &Mutant, reach: usize) -> bool {
    let first = mutant.site.lines.start();
    let last = mutant.site.lines.end();
    let near = first.saturating_sub(reach)..=last + reach;
    error_lines.get(&mutant.file).is_some_and(|lines| lines.range(near).next().is_some())
}

/// Returns all files of the core, with these mutants applied.
fn changed(texts: &BTreeMap<String, String>, mutants: &[Mutant]) -> Vec<(String, String)> {
    let instrument_file = |(file, text): (&String, &String)| {
        let ours = mutants.iter().filter(|mutant| mutant.file == *file);
        let sites: Vec<(u32, &Site)> = ours.map(|mutant| (mutant.number, &mutant.site)).collect();
        let end = if *file == format!("{CORE}/mod.rs") { "\npub mod mutants;\n" } else { "" };
        (file.clone(), sites::changed(text, &sites) + end)
    };
    let switch = (format!("{CORE}/mutants.rs"), include_str!("switch.rs").to_string());
    texts.iter().map(instrument_file).chain([switch]).collect()
}

/// Returns the lines that have compile errors, by file.
fn compile_error_lines(checked: &Output) -> BTreeMap<String, BTreeSet<usize>> {
    let mut error_lines: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
    let output = String::from_utf8_lossy(&checked.stdout);
    for output in output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let message = &output["message"];
        if message["level"] != "error" {
            continue;
        }
        for span in message["spans"].as_array().into_iter().flatten() {
            let line = |name: &str| span[name].as_u64().and_then(|line| usize::try_from(line).ok());
            if let (Some(file), Some(from), Some(to)) =
                (span["file_name"].as_str(), line("line_start"), line("line_end"))
                && span["is_primary"] == true
            {
                error_lines.entry(file.to_string()).or_default().extend(from..=to);
            }
        }
    }
    error_lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_of_some_files_still_declares_the_switch() {
        let sample = draw(&planted::tree::root().unwrap(), &["detach".into()], 3, 0).unwrap();
        assert!(sample.mutants.iter().all(|mutant| mutant.file.contains("detach")));
        assert!(
            changed(&sample.texts, &sample.mutants)
                .iter()
                .any(|(_, text)| text.contains("pub mod mutants;"))
        );
    }
}
