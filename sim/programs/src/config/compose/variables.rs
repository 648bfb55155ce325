//! The variables that hold secrets and configs.
//!
//! Compose takes them from its environment and from `.env`, whose syntax is its own, but prints only their names. So it resolves
//! the files once more, with a further one that refers to each variable.

use std::{
    collections::BTreeMap,
    env,
    io::{
        Seek as _, {self},
    },
    process::Command,
};

use harness::low_level::text::excerpt;
use serde::Deserialize;
use serde_json::json;
use sim_image::host::tool::{
    ToolError, {self},
};

use super::mount_keys::FileSource;

#[derive(Deserialize)]
struct Output {
    /// For each variable, a text that is empty unless it is set, and its value.
    #[serde(rename = "x-orrery-variables")]
    variables: BTreeMap<String, (String, String)>,
}

/// Returns whether Compose can interpolate a name, and the environment lacks it.
fn is_needed(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && env::var_os(name).is_none()
}

/// Gives each source whose variable is in `.env` that value as its content. `compose` has the files, and no subcommand.
pub(super) fn read_env_file<'a>(
    sources: impl Iterator<Item = &'a mut FileSource>,
    mut compose: Command,
) -> Result<(), String> {
    let sources = sources.filter_map(|FileSource { environment, content, .. }| {
        Some((environment.as_ref().filter(|name| is_needed(name))?, content))
    });
    let sources: Vec<_> = sources.collect();
    if sources.is_empty() {
        return Ok(());
    }

    let failure =
        |cause: &str| format!("cannot read .env with Compose: {}", excerpt(cause.as_bytes()));
    let references: BTreeMap<_, _> = sources
        .iter()
        .map(|(name, _)| (name, [format!("${{{name}+set}}"), format!("${{{name}-}}")]))
        .collect();
    let write_input = || {
        let mut file = tempfile::tempfile()?;
        serde_json::to_writer(&file, &json!({"x-orrery-variables": references}))?;
        file.rewind().map(|()| file)
    };
    let input = write_input().map_err(|error: io::Error| failure(&error.to_string()))?;

    compose.args(["-f", "-", "config", "--format", "json"]);
    let answer = tool::query_with(&mut compose, input.into()).map_err(|error| match error {
        ToolError::NotInstalled => failure("it is not installed"),
        ToolError::Failed(cause) => failure(&cause),
    })?;

    // The parser's message could quote a secret.
    let output: Output = serde_json::from_slice(&answer.stdout)
        .map_err(|_| failure("its output lacks the variables, so export those"))?;
    for (name, content) in sources {
        if let Some((_, value)) = output.variables.get(name).filter(|(set, _)| !set.is_empty()) {
            *content = Some(value.replace("$$", "$"));
        }
    }
    Ok(())
}
