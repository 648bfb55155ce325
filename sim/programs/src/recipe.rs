//! The description of a role's program, from which each of its nodes starts.

use std::{collections::BTreeMap, path::Path, time::Duration};

use harness::guest::{ROOT, Volume};

use crate::{
    placeholders::View,
    supervision::{Launch, Mode, TEMPORARY_DIRECTORIES, USER},
};

const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin:/usr/sbin";

#[derive(Clone, Debug)]
pub(crate) enum Contents {
    Bytes(Vec<u8>),
    Template(String),
}

/// The sign that a program has started.
#[derive(Clone, Debug)]
pub(crate) enum Readiness {
    Listening(u16),
    Logged(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Recipe {
    /// The absolute paths of its executable, and of the one to which it upgrades.
    pub(crate) executable: String,
    pub(crate) upgrade: Option<String>,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) files: BTreeMap<String, Contents>,
    pub(crate) readiness: Option<Readiness>,
    pub(crate) start_limit: Duration,
    pub(crate) allows_exit: bool,
}

impl Recipe {
    pub(crate) fn validate(&self) -> Result<(), String> {
        let is_invalid = |path: &&String| {
            path.strip_suffix('/')
                .unwrap_or(path)
                .split('/')
                .any(|name| ["", ".", ".."].contains(&name))
        };
        if let Some(path) = self.files.keys().find(is_invalid) {
            return Err(format!(
                "the file {path:?} must have a plain path within the node's directory"
            ));
        }

        let mut texts =
            self.arguments.iter().chain(self.environment.keys()).chain(self.environment.values());
        if let Some(text) = texts.find(|text| text.contains('\0')) {
            return Err(format!("{text:?} has a zero byte, which no command can have"));
        }
        Ok(())
    }

    /// Writes the initial files to a new volume.
    pub(crate) fn install(&self, volume: &Volume, view: View<'_>) -> Result<(), String> {
        for (path, contents) in &self.files {
            let installed = match contents {
                Contents::Bytes(bytes) => volume.install(path, bytes),
                Contents::Template(text) => {
                    let text = view
                        .expand(text)
                        .map_err(|error| format!("in the file {path}: {error}"))?;
                    volume.install(path, text.as_bytes())
                }
            };
            installed.map_err(|error| format!("failed to create the file {path}: {error}"))?;
        }
        Ok(())
    }

    /// Describes one start of a node, with its placeholders replaced.
    pub(crate) fn launch(
        &self,
        view: View<'_>,
        seed: u64,
        is_upgraded: bool,
    ) -> Result<Launch, String> {
        let executable = self.upgrade.as_ref().filter(|_| is_upgraded).unwrap_or(&self.executable);
        let mut arguments = vec![executable.clone()];
        for argument in &self.arguments {
            arguments.push(view.expand(argument)?);
        }

        let directory = executable.rsplit_once('/').map_or("", |(directory, _)| directory);
        let mut environment = BTreeMap::from([
            ("HOME", ROOT.to_owned()),
            ("LANG", "C.UTF-8".into()),
            ("PATH", format!("{DEFAULT_PATH}:{directory}")),
            ("TZ", "UTC".into()),
            ("USER", USER.into()),
        ]);
        for (name, value) in &self.environment {
            environment.insert(name, view.expand(value)?);
        }
        let environment =
            Vec::from_iter(environment.iter().map(|(name, value)| format!("{name}={value}")));

        Ok(Launch {
            executable: executable.clone(),
            host_paths: self.host_paths(arguments.iter().chain(&environment), executable),
            arguments,
            environment,
            seed,
            scheduler_seed: seed,
            node: view.node,
            hosts: view.hosts.to_vec(),
            roles: view.roles.to_vec(),
            host_reads: None,
            mode: Mode::Server,
        })
    }

    /// Returns the directories within the host's temporary ones that the command or a template names, and the executable's.
    fn host_paths<'a>(
        &'a self,
        command: impl Iterator<Item = &'a String>,
        executable: &str,
    ) -> Vec<String> {
        let target =
            std::fs::canonicalize(executable).unwrap_or_default().to_string_lossy().into_owned();
        let templates = self.files.values().filter_map(|contents| match contents {
            Contents::Template(text) => Some(text),
            Contents::Bytes(_) => None,
        });

        let mut paths = temporary_entries(&target);
        paths.extend(command.chain(templates).flat_map(|text| temporary_entries(text)));
        paths
    }
}

/// Returns the existing entries of the temporary directories in which the paths of a text are.
fn temporary_entries(text: &str) -> Vec<String> {
    let is_separator = |character: char| character.is_whitespace() || "=:,;\"'".contains(character);
    text.split(is_separator).filter_map(temporary_entry).collect()
}

/// Returns the existing entry of a temporary directory in which a path is.
pub(crate) fn temporary_entry(path: &str) -> Option<String> {
    let directory = TEMPORARY_DIRECTORIES
        .iter()
        .find(|directory| path.starts_with(&format!("{directory}/")))?;
    let name = path[directory.len() + 1..].split('/').next().filter(|name| !name.is_empty())?;
    Some(format!("{directory}/{name}")).filter(|entry| Path::new(entry).exists())
}
