//! `uv run` and `poetry run`.
//!
//! Each installs packages and reads the user's caches, so it runs once on the host, where a probe reports its environment.

use std::{collections::BTreeMap, env, path::Path, process::Command};

use harness::low_level::text::excerpt;
use serde::Deserialize;

use super::{
    interface::{Remarks, Unwrapped},
    tool::{is_flag, run_tool},
};

/// It prints a [`Probe`] for the program that its argument names.
const PROBE: &str = "import json, os, shutil, sys
print()
print(json.dumps(dict(
    program=shutil.which(sys.argv[1]),
    interpreter=os.path.realpath(sys.executable),
    search_path=sys.path,
    variables=dict(os.environ),
)))";

/// The flags of the two tools whose value may be the next word.
const FLAGS_WITH_VALUE: &str = "--allow-insecure-host --cache-dir --color --config-file --config-setting -C \
    --config-settings-package --default-index --env-file --exclude-newer --exclude-newer-package --extra \
    --extra-index-url --find-links -f --fork-strategy --group --index --index-strategy --index-url -i \
    --keyring-provider --link-mode --no-binary-package --no-build-isolation-package --no-build-package \
    --no-extra --no-group --only-group --package --prerelease --project --python -p --python-platform \
    --refresh-package --reinstall-package --resolution --upgrade-package -P --with -w --with-editable \
    --with-requirements";
/// The variables that concern only the tools and the host.
const IGNORED_VARIABLES: [&str; 7] =
    ["PATH", "PWD", "SHLVL", "_", "LC_CTYPE", "UV", "UV_RUN_RECURSION_DEPTH"];

#[derive(Deserialize)]
struct Probe {
    program: Option<String>,
    interpreter: String,
    search_path: Vec<String>,
    variables: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq)]
struct Parts {
    /// The tool, with `run` and its flags.
    wrapper: Vec<String>,
    command: Vec<String>,
}

pub(super) fn unwrap(command: &[String], _: Remarks<'_>) -> Result<Option<Vec<Unwrapped>>, String> {
    let Some(Parts { wrapper, mut command }) = split(command) else { return Ok(None) };
    let tool = excerpt(wrapper.join(" ").as_bytes());
    let is_poetry = Path::new(&wrapper[0]).ends_with("poetry");
    if wrapper.iter().any(|word| is_flag(word, &["--directory"]) || is_poetry && word == "-C") {
        return Err(format!("`{tool}` changes the directory; start orrery-sim there instead"));
    }

    let probe = probe(&wrapper, &command[0])
        .map_err(|cause| format!("`{tool}` has failed, so no test has run: {cause}"))?;
    let program = probe
        .program
        .ok_or_else(|| format!("`{tool}` finds no program `{}`", excerpt(command[0].as_bytes())))?;

    let mut variables = probe.variables;
    variables.retain(|name, value| {
        !IGNORED_VARIABLES.contains(&name.as_str()) && env::var(name).ok().as_ref() != Some(value)
    });

    if Path::new(&program).exists() {
        command[0] = program;
    } else {
        // The environment of `--with` is gone by now. It has only referred to packages that remain.
        if !command[0].starts_with("python") {
            command.splice(..0, [String::new(), "-m".into()]);
        }
        command[0] = probe.interpreter;

        let mut directories = probe.search_path;
        directories.retain(|directory| Path::new(directory).is_dir());
        variables.insert("PYTHONPATH".into(), directories.join(":"));
        variables.remove("VIRTUAL_ENV");
    }
    Ok(Some(vec![Unwrapped { command, variables: variables.into_iter().collect(), label: None }]))
}

fn split(words: &[String]) -> Option<Parts> {
    let tool = Path::new(words.first()?).file_name()?;
    if tool != "uv" && tool != "poetry" {
        return None;
    }

    let mut wrapper = vec![words[0].clone()];
    let mut command = Vec::new();
    let mut has_run = false;
    let mut rest = words[1..].iter();
    while let Some(word) = rest.next() {
        match word.as_str() {
            "--" => {}
            "-m" | "--module" => command = vec!["python".into(), "-m".into()],
            "run" if !has_run => {
                has_run = true;
                wrapper.push(word.clone());
            }
            flag if flag.starts_with('-') => {
                wrapper.push(word.clone());
                if flag == "--directory" || FLAGS_WITH_VALUE.split(' ').any(|known| known == flag) {
                    wrapper.push(rest.next()?.clone());
                }
            }
            program => {
                if command.is_empty() && program.ends_with(".py") {
                    command.push("python".into());
                }
                command.push(word.clone());
                command.extend(rest.cloned());
                return has_run.then_some(Parts { wrapper, command });
            }
        }
    }
    None
}

fn probe(wrapper: &[String], program: &str) -> Result<Probe, String> {
    let mut tool = Command::new(&wrapper[0]);
    let output = run_tool(tool.args(&wrapper[1..]).args(["python", "-c", PROBE, program]))?;
    if !output.status.success() {
        // The tool's progress precedes its error.
        let text = String::from_utf8_lossy(&output.stderr);
        let start = text.find("error:").or_else(|| text.find('×')).unwrap_or(0);
        return Err(excerpt(text[start..].as_bytes()));
    }

    let text = String::from_utf8_lossy(&output.stdout);
    serde_json::from_str(text.lines().last().unwrap_or_default())
        .map_err(|_| format!("its Python has printed `{}`", excerpt(&output.stdout)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_follows_the_flags_of_its_wrapper() {
        let words = |text: &str| Vec::from_iter(text.split(' ').map(String::from));
        for (all, expected) in [
            ("uv run pytest -m slow", Some(("uv run", "pytest -m slow"))),
            ("uv -q run --with pytest -- pytest", Some(("uv -q run --with pytest", "pytest"))),
            ("uv run -m --frozen unittest", Some(("uv run --frozen", "python -m unittest"))),
            ("/bin/poetry run check.py", Some(("/bin/poetry run", "python check.py"))),
            ("uv tool run pytest", None),
            ("uv run --with", None),
            ("cargo run pytest", None),
        ] {
            let expected = expected.map(|(wrapper, command)| Parts {
                wrapper: words(wrapper),
                command: words(command),
            });
            assert_eq!(split(&words(all)), expected, "{all}");
        }
    }
}
