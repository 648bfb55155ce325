//! The user's options of `cargo nextest run`, and the parts of its configuration that decide how its tests run.

use std::{env, iter, path::PathBuf};

use sim_image::text::file;
use toml::{Table, Value};

use super::{cargo_target::workspace_of, interface::Remarks};

/// The flags that `cargo nextest list` lacks, with and without a value.
const RUN_FLAGS: [&str; 15] = [
    "--failure-output",
    "--final-status-level",
    "--flaky-result",
    "--jobs",
    "--max-fail",
    "--max-progress-running",
    "--message-format",
    "--message-format-version",
    "--no-tests",
    "--retries",
    "--show-progress",
    "--status-level",
    "--success-output",
    "--test-threads",
    "-j",
];
const RUN_SWITCHES: [&str; 9] = [
    "--fail-fast",
    "--ff",
    "--hide-progress-bar",
    "--nff",
    "--no-capture",
    "--no-fail-fast",
    "--no-input-handler",
    "--no-output-indent",
    "--nocapture",
];
/// The flags that cannot work, with the reason.
const REJECTED_FLAGS: [(&[&str], &str); 4] = [
    (&["--no-run"], "no test would run"),
    (&["--archive-file"], "nextest deletes the programs that it extracts"),
    (&["--debugger", "--tracer"], "orrery-sim traces the tests itself"),
    (&["--stress-count", "--stress-duration"], "use --seeds or --time of orrery-sim"),
];
/// The flags that may precede `run`, and whose value is the next word.
const COMMON_FLAGS: [&str; 7] = [
    "--color",
    "--config-file",
    "--manifest-path",
    "--profile",
    "--tool-config-file",
    "--user-config-file",
    "-P",
];
const DEFAULT_CONFIGURATION: &str = ".config/nextest.toml";
const MAX_CONFIGURATION_MEBIBYTES: u64 = 16;
/// The length of a chain of profiles that inherit from each other.
const MAX_PROFILES: usize = 64;

pub(super) struct NextestOptions {
    /// The arguments that choose the tests.
    pub(super) for_list: Vec<String>,
    /// The name and the value of each flag. That of a switch is empty, or an unrelated word.
    flags: Vec<(String, String)>,
}

impl NextestOptions {
    /// Reads the arguments after `nextest`, if their subcommand is `run`.
    pub(super) fn of(arguments: &[String]) -> Option<Self> {
        let is_value = |index: usize| index > 0 && COMMON_FLAGS.contains(&&*arguments[index - 1]);
        let position = (0..arguments.len())
            .find(|index| !arguments[*index].starts_with('-') && !is_value(*index))
            .filter(|index| matches!(&*arguments[*index], "run" | "r"))?;

        let mut options = Self { for_list: Vec::new(), flags: Vec::new() };
        let mut words = arguments[..position].iter().chain(&arguments[position + 1..]).peekable();
        while let Some(word) = words.next() {
            let (name, attached) = split_flag(word);
            let value = attached.or(words.peek().map(|next| next.as_str())).unwrap_or("");
            options.flags.push((name.into(), value.into()));

            if RUN_FLAGS.contains(&name) {
                words.next_if(|_| attached.is_none());
            } else if !RUN_SWITCHES.contains(&name) {
                options.for_list.push(word.clone());
            }
        }
        Some(options)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for (name, _) in &self.flags {
            let rejected = REJECTED_FLAGS.iter().find(|(names, _)| names.contains(&&**name));
            if let Some((_, reason)) = rejected {
                return Err(format!("`cargo nextest run {name}` cannot be simulated: {reason}"));
            }
        }

        // nextest would start the tests through the wrapper, and so on the host.
        let configuration = self.configuration();
        let profiles = self.profiles(&configuration);
        let rules = profiles.iter().filter_map(|profile| profile.get("scripts")?.as_array());
        if rules.flatten().any(|rule| rule.get("run-wrapper").is_some()) {
            return Err(
                "a `run-wrapper` of nextest cannot be simulated; choose a profile without one"
                    .into(),
            );
        }
        Ok(())
    }

    pub(super) fn goes_on_after_failure(&self) -> bool {
        self.value(&["--no-fail-fast", "--nff"]).is_some()
            || self.value(&["--max-fail"]) == Some("all")
    }

    /// Returns whether nextest would run any two tests at once.
    pub(super) fn allows_side_by_side(&self, remark: Remarks<'_>) -> bool {
        let configuration = self.configuration();
        let profiles = self.profiles(&configuration);
        let setting = |key: &str| profiles.iter().find_map(|profile| profile.get(key));

        let overrides = profiles.iter().filter_map(|profile| profile.get("overrides")?.as_array());
        let is_limited = |entry: &&Value| {
            entry.get("test-group").is_some() || entry.get("threads-required").is_some()
        };
        if overrides.flatten().chain(profiles.iter().copied()).any(|entry| is_limited(&entry)) {
            remark("not checked: tests side by side, since nextest's configuration limits some");
            return false;
        }

        let threads = self.value(&["-j", "--jobs", "--test-threads"]).map(String::from);
        let threads = threads.or(env::var("NEXTEST_TEST_THREADS").ok());
        let is_serial = match threads {
            Some(threads) => threads == "1",
            None => setting("test-threads").and_then(Value::as_integer) == Some(1),
        };
        !is_serial && self.value(&["--no-capture", "--nocapture"]).is_none()
    }

    /// Returns the configuration for a run in which the hook passes each test, if it has setup scripts or groups. It lacks the
    /// reports, which would claim those passes.
    pub(super) fn configuration_for_recording(&self) -> Option<String> {
        let mut configuration = self.configuration();
        let has_scripts =
            self.profiles(&configuration).iter().any(|profile| profile.get("scripts").is_some());
        if !has_scripts && !configuration.contains_key("test-groups") {
            return None;
        }

        for (_, profile) in configuration.get_mut("profile")?.as_table_mut()? {
            profile.as_table_mut()?.remove("junit");
        }
        Some(configuration.to_string())
    }

    /// Returns the chosen profile, and then those from which it inherits.
    fn profiles<'a>(&self, configuration: &'a Table) -> Vec<&'a Value> {
        let name = self.value(&["--profile", "-P"]).map(String::from);
        let name = name.or(env::var("NEXTEST_PROFILE").ok()).unwrap_or_default();
        let profile = |name: &str| configuration.get("profile")?.get(name);

        // nextest rejects a cycle, but perhaps only after this.
        let parent = |child: &&Value| profile(child.get("inherits")?.as_str()?);
        let chain = iter::successors(profile(&name), parent).take(MAX_PROFILES);
        chain.chain(profile("default")).collect()
    }

    fn value(&self, names: &[&str]) -> Option<&str> {
        let flag = self.flags.iter().rfind(|(name, _)| names.contains(&name.as_str()));
        flag.map(|(_, value)| value.as_str())
    }

    /// Returns an empty table if there is none. Nextest has already rejected an invalid one.
    fn configuration(&self) -> Table {
        let default = || {
            let mut package =
                std::path::absolute(self.value(&["--manifest-path"]).unwrap_or("Cargo.toml"))
                    .ok()?;
            package.pop();
            let package =
                package.ancestors().find(|directory| directory.join("Cargo.toml").exists())?;
            Some(workspace_of(package).join(DEFAULT_CONFIGURATION))
        };
        let path = self.value(&["--config-file"]).map(PathBuf::from).or_else(default);
        let text = path.and_then(|path| file::read(&path, MAX_CONFIGURATION_MEBIBYTES).ok());
        text.and_then(|text| toml::from_str(&text).ok()).unwrap_or_default()
    }
}

/// Returns the name of a flag, and the value that the same word has, as in `--jobs=1` or `-j1`.
fn split_flag(word: &str) -> (&str, Option<&str>) {
    if let Some((name, value)) = word.split_once('=') {
        return (name, Some(value));
    }
    match word.split_at_checked(2) {
        Some((name @ ("-j" | "-P"), value)) if !value.is_empty() => (name, Some(value)),
        _ => (word, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(arguments: &str) -> Option<NextestOptions> {
        NextestOptions::of(&Vec::from_iter(arguments.split(' ').map(String::from)))
    }

    #[test]
    fn list_gets_only_the_arguments_that_choose_tests() {
        let run =
            options("-P ci run -j1 --retries 3 --nff -E kind(lib) --max-fail=2 pool").unwrap();
        assert_eq!(run.for_list.join(" "), "-P ci -E kind(lib) pool");
        assert!(run.goes_on_after_failure());
        assert!(options("-P run list").is_none());
    }
}
