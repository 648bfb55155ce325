//! The command under test, with the options that decide what it sees.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use sim_image::text::shell_word;

/// Each field is the flag of the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Target {
    pub(crate) command: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) env: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) read_only: Vec<PathBuf>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) no_breakpoints: bool,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) disk: Option<u64>,
    pub(crate) memory: Option<u64>,
    pub(crate) results: Option<String>,

    pub(crate) image: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) mount: Vec<String>,
    pub(crate) entrypoint: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) workdir: Option<String>,
}

/// Takes `NAME=VALUE` or `NAME`.
pub(crate) fn name_of(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(name, _)| name)
}

impl Target {
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }

    /// Returns it with only the names of its variables, as a file may hold it. A value may be a secret.
    pub(crate) fn without_values(&self) -> Self {
        let env = self.env.iter().map(|variable| name_of(variable).into()).collect();
        Self { env, ..self.clone() }
    }

    /// Returns its flags and its command, for a shell. `--no-breakpoints` is left to the caller, because a list of stalls excludes it.
    pub(crate) fn shell_words(&self) -> String {
        // Every field is named, so that a new flag cannot be dropped.
        let Self {
            command,
            env,
            read_only,
            no_breakpoints: _,
            timeout_ms,
            disk,
            memory,
            results,
            image,
            mount,
            entrypoint,
            user,
            workdir,
        } = self;
        let quoted = |word: &String| shell_word(Path::new(word));

        let mut words = Vec::new();
        words.extend(env.iter().map(|variable| format!("--env {}", quoted(variable))));
        words.extend(read_only.iter().map(|path| format!("--read-only {}", shell_word(path))));
        words.extend(timeout_ms.map(|limit| format!("--timeout {limit}ms")));
        words.extend(disk.map(|bytes| format!("--disk {bytes}")));
        words.extend(memory.map(|bytes| format!("--memory {bytes}")));

        let options = [
            ("results", results),
            ("image", image),
            ("entrypoint", entrypoint),
            ("user", user),
            ("workdir", workdir),
        ];
        for (flag, value) in options {
            words.extend(value.iter().map(|value| format!("--{flag} {}", quoted(value))));
        }
        words.extend(mount.iter().map(|mount| format!("--mount {}", quoted(mount))));

        words.push("--".into());
        words.extend(command.iter().map(quoted));
        words.join(" ")
    }
}
