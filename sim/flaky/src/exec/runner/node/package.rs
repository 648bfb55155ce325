//! The runners behind `npm test`, `npx`, `pnpm` and `yarn`, which are read from `package.json`.
//!
//! The search must know a runner to select its tests. Starting it directly also saves the package manager's start in each run.

use std::{
    env,
    fs::File,
    io::{BufReader, Read},
    path::{Path, PathBuf},
    process::Command,
};

use harness::low_level::text::excerpt;
use serde_json::Value;
use sim_image::text::shell_word;
use sim_linux::supervision::USER_PROGRAMS;

use super::{
    builtin,
    common::file_name,
    jest, manager, mocha, script,
    steps::{Step, Steps, Variables},
    vitest,
};
use crate::exec::runner::{
    interface::{Remarks, Unwrapped},
    tool::run_tool,
};

const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The number of commands that are examined. It ends the search among scripts that call each other.
const MAX_STEPS: usize = 200;
/// The options of a package manager that do not change which command it starts.
const HARMLESS: [&str; 8] =
    ["--if-present", "--no", "--no-install", "--quiet", "--silent", "--yes", "-s", "-y"];
const TOOLS: &str = "node_modules/.bin";

struct NodePackage<'a> {
    directory: &'a Path,
    manifest: Value,
    examined: usize,
}

pub(in crate::exec::runner) fn unwrap(
    command: &[String],
    remarks: Remarks<'_>,
) -> Result<Option<Vec<Unwrapped>>, String> {
    if !command.first().is_some_and(|program| manager::matches(file_name(program), &[])) {
        return Ok(None);
    }
    let directory =
        env::current_dir().map_err(|error| format!("the current directory is unknown: {error}"))?;
    unwrap_in(&directory, command, remarks)
}

fn unwrap_in(
    directory: &Path,
    command: &[String],
    remarks: Remarks<'_>,
) -> Result<Option<Vec<Unwrapped>>, String> {
    let mut package = NodePackage::read(directory);
    let mut steps = package.steps_of(command);

    if let Some(Steps { build, .. }) = steps.as_ref().filter(|steps| !steps.build.is_empty()) {
        let variables = package.variables(&env::var("PATH").unwrap_or_default());
        for step in build {
            step.run_on_host(directory, &variables, remarks)?;
        }

        // A pattern such as `dist/*.test.js` must match the files of this build.
        steps = package.steps_of(command);
    }

    if steps.is_none() && !is_runner(command) {
        remarks(&format!(
            "`{}` counts as one test, since it does not plainly start `node --test` or an installed mocha, jest or vitest; \
             give the runner's own command for a verdict on each test",
            excerpt(command.join(" ").as_bytes())
        ));
    }
    let variables = package.variables(&format!("{USER_PROGRAMS}:/usr/bin:/bin"));
    Ok(steps.map(|steps| steps.commands(&variables)))
}

pub(in crate::exec::runner) fn project_command(directory: &Path) -> Option<Vec<String>> {
    let package = NodePackage::read(directory);
    let words = |words: [&str; 2]| Some(words.map(String::from).to_vec());
    let has = |name: &str| directory.join(name).exists();

    // `npm init` writes a script that only fails.
    if package.script("test").is_some_and(|script| !script.contains("no test specified")) {
        let locks = [("pnpm-lock.yaml", "pnpm"), ("yarn.lock", "yarn")];
        let manager =
            locks.into_iter().find(|(lock, _)| has(lock)).map_or("npm", |(_, manager)| manager);
        return words([manager, "test"]);
    }

    let is_dependency = |name: &&str| package.manifest["devDependencies"].get(name).is_some();
    if let Some(runner) = ["vitest", "jest", "mocha"].into_iter().find(is_dependency) {
        return words(["npx", runner]);
    }

    let has_tests = (has("package.json") && has("test"))
        || !script::names_in(directory, "*.test.*js").is_empty();
    if has_tests { words(["node", "--test"]) } else { None }
}

fn is_runner(command: &[String]) -> bool {
    let Some((program, arguments)) = command.split_first() else { return false };
    let matchers = [builtin::matches, jest::matches, mocha::matches, vitest::matches];
    matchers.iter().any(|matches| matches(file_name(program), arguments))
}

fn assignment_in(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=')?;
    let is_name = !name.is_empty()
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    is_name.then(|| (name.into(), value.into()))
}

/// Returns whether a command has an effect on those that follow it in the same shell.
fn changes_shell(command: &[String]) -> bool {
    let program = command.iter().find(|word| assignment_in(word).is_none());
    program.is_none_or(|program| matches!(program.as_str(), "." | "cd" | "export" | "source"))
}

fn shell_text(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word.as_ref())).collect::<Vec<_>>().join(" ")
}

fn has_suite(steps: &[Step]) -> bool {
    steps.iter().any(|step| step.runner.is_some())
}

fn without_harmless(words: &[String]) -> &[String] {
    &words[words.iter().take_while(|word| HARMLESS.contains(&word.as_str())).count()..]
}

fn without_separator(words: &[String]) -> &[String] {
    match words {
        [first, rest @ ..] if first == "--" => rest,
        _ => words,
    }
}

impl<'a> NodePackage<'a> {
    /// A manifest that cannot be read has no scripts. The package manager then runs, and reports the cause.
    fn read(directory: &'a Path) -> Self {
        let path = directory.join("package.json");
        let file = path.is_file().then(|| File::open(path).ok()).flatten();
        let reader = file.map(|file| BufReader::new(file.take(MAX_MANIFEST_BYTES)));
        let manifest = reader.and_then(|reader| serde_json::from_reader(reader).ok());
        Self { directory, manifest: manifest.unwrap_or_default(), examined: 0 }
    }

    fn script(&self, name: &str) -> Option<&str> {
        self.manifest["scripts"][name].as_str()
    }

    /// Returns the directories of the installed tools, of this package and of the workspaces around it.
    fn tool_directories(&self) -> impl Iterator<Item = PathBuf> {
        self.directory.ancestors().map(|parent| parent.join(TOOLS)).filter(|tools| tools.is_dir())
    }

    /// Returns the variables of a package manager that scripts commonly read. The tools precede `search_path`.
    fn variables(&self, search_path: &str) -> Variables {
        let mut path =
            Vec::from_iter(self.tool_directories().map(|tools| tools.display().to_string()));
        path.push(search_path.into());

        let mut variables = vec![("PATH".to_owned(), path.join(":"))];
        for field in ["name", "version"] {
            let value = self.manifest[field].as_str();
            variables.extend(value.map(|value| (format!("npm_package_{field}"), value.to_owned())));
        }
        variables
    }

    /// Returns the steps of the user's command, if it can be taken apart.
    fn steps_of(&mut self, command: &[String]) -> Option<Steps> {
        // With Plug'n'Play, only Yarn can find the packages.
        if self.directory.ancestors().any(|parent| parent.join(".pnp.cjs").exists()) {
            return None;
        }
        self.examined = 0;
        let steps = Steps::divide(self.resolve(command, &shell_text(command))?)?;

        // The command may come from a saved file. Only the project decides what runs on the host, and a variable could change that.
        let given: Variables = command.iter().filter_map(|word| assignment_in(word)).collect();
        let mut of_build = steps.build.iter().flat_map(|step| &step.variables);
        let is_trusted = !of_build.any(|variable| given.contains(variable));
        (is_trusted && self.examined <= MAX_STEPS).then_some(steps)
    }

    /// Returns the steps of one command, unless it is a single step and no suite. `text` is that command for a shell.
    fn resolve(&mut self, command: &[String], text: &str) -> Option<Vec<Step>> {
        self.examined += 1;
        let (program, arguments) = command.split_first().filter(|_| self.examined <= MAX_STEPS)?;

        if let Some(variable) = assignment_in(program) {
            let mut steps = self.resolve(arguments, text)?;
            for step in &mut steps {
                step.variables.insert(0, variable.clone());
            }
            return Some(steps);
        }
        match file_name(program) {
            "cross-env" | "env" => self.resolve(arguments, text),
            "c8" | "nyc" => self.resolve_covered(arguments, text),
            "npx" => self.resolve(without_separator(without_harmless(arguments)), text),
            "npm" => self.resolve_npm(without_harmless(arguments), text),
            name @ ("pnpm" | "yarn") => self.resolve_yarn(name, without_harmless(arguments), text),
            _ if is_runner(command) => {
                let runner = Some([&[self.locate(program)?], arguments].concat());
                Some(vec![Step { runner, ..Step::other(text) }])
            }
            _ => None,
        }
    }

    /// Returns the path of an installed runner, relative to the package so that it is the same on any machine.
    fn locate(&self, program: &str) -> Option<String> {
        if program == "node" || program.contains('/') {
            return Some(program.into());
        }
        let depth = self
            .directory
            .ancestors()
            .position(|parent| parent.join(TOOLS).join(program).exists())?;
        Some(format!("{}{TOOLS}/{program}", "../".repeat(depth)))
    }

    /// Skips the options of a coverage tool, unless they load a module that the tests may need.
    fn resolve_covered(&mut self, arguments: &[String], text: &str) -> Option<Vec<Step>> {
        let options =
            arguments.iter().take_while(|word| !word.starts_with("--require") && *word != "-i");
        let mut steps =
            (0..options.count()).find_map(|start| self.resolve(&arguments[start..], text))?;

        // A later step may read the coverage, so the suites that run before it must keep the tool.
        for step in steps.iter_mut().filter(|step| step.runner.is_some()) {
            step.text = text.into();
        }
        Some(steps)
    }

    fn resolve_npm(&mut self, arguments: &[String], text: &str) -> Option<Vec<Step>> {
        let (subcommand, rest) = arguments.split_first()?;
        let rest = without_harmless(rest);
        let (name, rest) = match subcommand.as_str() {
            "exec" | "x" => return self.resolve(without_separator(rest), text),
            "t" | "test" | "tst" => ("test", rest),
            "run" | "run-script" => (rest.first()?.as_str(), without_harmless(&rest[1..])),
            _ => return None,
        };

        // An option before `--` is npm's own, and may choose another package.
        let (before, after) =
            rest.split_at(rest.iter().position(|word| word == "--").unwrap_or(rest.len()));
        if before.iter().any(|word| word.starts_with('-')) {
            return None;
        }
        self.resolve_script("npm", name, &[before, without_separator(after)].concat())
    }

    /// Yarn and pnpm take the name of a script or of a tool, with or without `run`.
    fn resolve_yarn(
        &mut self,
        manager: &str,
        arguments: &[String],
        text: &str,
    ) -> Option<Vec<Step>> {
        let command = match arguments.first()?.as_str() {
            "exec" => return self.resolve(without_separator(&arguments[1..]), text),
            "run" => without_harmless(&arguments[1..]),
            _ => arguments,
        };

        let (name, rest) = command.split_first()?;
        if self.script(name).is_some() {
            self.resolve_script(manager, name, without_separator(rest))
        } else {
            self.resolve(command, text)
        }
    }

    /// Returns the steps of a script and of its hooks.
    fn resolve_script(&mut self, manager: &str, name: &str, extra: &[String]) -> Option<Vec<Step>> {
        let mut steps = self.steps_of_script(name, extra)?;
        let before = self.steps_of_script(&format!("pre{name}"), &[]).unwrap_or_default();
        let after = self.steps_of_script(&format!("post{name}"), &[]).unwrap_or_default();
        if !(before.is_empty() && after.is_empty()) && self.runs_hooks(manager) {
            steps.splice(..0, before);
            steps.extend(after);
        }

        // A mere build stays one step, so that its package manager runs it with all of its variables.
        (has_suite(&steps) || steps.iter().any(Step::needs_simulation)).then_some(steps)
    }

    /// Returns the steps of one script, if it exists. The `extra` arguments go to its last command.
    fn steps_of_script(&mut self, name: &str, extra: &[String]) -> Option<Vec<Step>> {
        let script = [self.script(name)?, &shell_text(extra)].join(" ");
        let commands = script::commands_of(&script, self.directory)
            .filter(|commands| !commands.iter().any(|command| changes_shell(&command.words)));

        let mut steps = Vec::new();
        for command in commands.iter().flatten() {
            let resolved = self.resolve(&command.words, &command.text);
            steps.extend(resolved.unwrap_or_else(|| vec![Step::other(&command.text)]));
        }
        if commands.is_none() && !script.trim().is_empty() {
            steps.push(Step::other(script.trim()));
        }

        for step in &mut steps {
            step.variables.insert(0, ("npm_lifecycle_event".into(), name.into()));
        }
        Some(steps)
    }

    /// Returns whether a package manager runs the scripts `preNAME` and `postNAME`. Yarn 2 has dropped them.
    fn runs_hooks(&self, manager: &str) -> bool {
        if manager == "yarn" {
            return !self.directory.ancestors().any(|parent| parent.join(".yarnrc.yml").exists());
        }

        let (setting, refusal) = if manager == "npm" {
            ("ignore-scripts", "true")
        } else {
            ("enable-pre-post-scripts", "false")
        };
        let mut query = Command::new(manager);
        query.args(["config", "get", setting]).current_dir(self.directory);
        !run_tool(&mut query).is_ok_and(|output| output.stdout.trim_ascii() == refusal.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, fs};

    use serde_json::json;
    use tempfile::TempDir;

    use super::*;

    fn project(manifest: &Value) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join(TOOLS)).unwrap();
        fs::write(directory.path().join(TOOLS).join("jest"), "").unwrap();
        fs::write(directory.path().join("package.json"), manifest.to_string()).unwrap();
        directory
    }

    fn unwrapped(script: &str, command: &str) -> (Option<Vec<Unwrapped>>, String) {
        let scripts =
            json!({"test": script, "unit": "jest -i", "preunit": "true", "piped": "jest | cat"});
        let directory = project(&json!({"scripts": scripts}));
        let words = Vec::from_iter(command.split(' ').map(String::from));
        let remarks = RefCell::new(String::new());

        let unwrapped =
            unwrap_in(directory.path(), &words, &|remark| remarks.borrow_mut().push_str(remark));
        (unwrapped.unwrap(), remarks.into_inner())
    }

    #[test]
    fn script_is_replaced_by_its_runner() {
        for (script, command, expected) in [
            ("node --test", "npm t -s -- a", "node --test a"),
            ("jest", "yarn test --ci", "node_modules/.bin/jest --ci"),
            ("", "pnpm run unit", "node_modules/.bin/jest -i"),
            ("", "npx --no-install jest a", "node_modules/.bin/jest a"),
            ("c8 --reporter lcov npm run unit", "npm test", "node_modules/.bin/jest -i"),
            ("CI=1 true && jest", "npm test -- a", "node_modules/.bin/jest a"),
        ] {
            assert_eq!(unwrapped(script, command).0.expect(command)[0].command.join(" "), expected);
        }
    }

    #[test]
    fn script_keeps_its_variables_and_runs_its_build() {
        let (unwrapped, remarks) =
            unwrapped("echo built && A=1 cross-env B='2 3' npm run unit", "npm test");

        let variables = unwrapped.unwrap().remove(0).variables;
        assert!(variables.contains(&("A".into(), "1".into())), "{variables:?}");
        assert!(variables.contains(&("B".into(), "2 3".into())), "{variables:?}");
        assert!(remarks.contains("`echo built` runs once"), "{remarks}");
        assert!(remarks.contains("`true` runs once"), "{remarks}");
    }

    #[test]
    fn script_without_a_plain_runner_counts_as_one_test() {
        for (script, command) in [
            ("tape a.js", "npm test"),
            ("mocha", "npm test"),
            ("jest | tee log", "npm test"),
            ("cd server && jest", "npm test"),
            ("nyc --require tsx jest", "npm test"),
            ("npm test && npm test", "npm test"),
            ("jest", "npm test --workspaces"),
            ("jest", "npm run"),
            ("npm run piped && jest", "npm test"),
            ("true && jest", "npx env PATH=. npm test"),
        ] {
            let (unwrapped, remarks) = unwrapped(script, command);
            assert!(unwrapped.is_none(), "{script}");
            assert!(remarks.contains("counts as one test"), "{remarks}");
        }
    }

    #[test]
    fn project_command_comes_from_the_manifest() {
        let unset = "echo \"Error: no test specified\" && exit 1";
        for (manifest, expected) in [
            (json!({"scripts": {"test": "tape"}}), Some("npm test")),
            (
                json!({"scripts": {"test": unset}, "devDependencies": {"jest": "29"}}),
                Some("npx jest"),
            ),
            (json!({"scripts": {"test": unset}}), None),
            (json!([1]), None),
        ] {
            let command = project_command(project(&manifest).path());
            assert_eq!(command.map(|words| words.join(" ")).as_deref(), expected);
        }
    }
}
