//! The programs of the roles and of the client.

use std::{
    collections::BTreeMap,
    fs,
    path::{Component, Path, PathBuf},
};

use harness::{Node, Role};
use toml::Spanned;

use super::{
    error::Mistake,
    schema::{self, ClientProgram, Command},
};
use crate::program::Program;

/// The size of an initial file, of which each node of each run has a copy.
const MAX_FILE_MEBIBYTES: u64 = 16;

/// The absolute directory of the TOML file, to which its paths are relative.
pub(super) struct Base(pub(super) PathBuf);

impl Base {
    pub(super) fn server(&self, role: &schema::Role) -> Result<Program, Mistake> {
        let mut program =
            self.program(&role.command, &role.environment, &role.files, &role.templates)?;

        if let Some(port) = role.ready.port {
            program = program.ready_when_listening(port);
        }
        if let Some(text) = &role.ready.log {
            program = program.ready_when_logged(text);
        }
        if let Some(limit) = role.ready.within {
            program = program.ready_within(limit.0);
        }
        if let Some(executable) = &role.upgrade {
            program = program.upgrades_to(self.executable(executable));
        }
        if role.allows_exit {
            program = program.allows_exit();
        }
        Ok(program)
    }

    pub(super) fn client(&self, client: &ClientProgram) -> Result<Program, Mistake> {
        self.program(&client.command, &client.environment, &client.files, &client.templates)
    }

    fn program(
        &self,
        command: &Spanned<Command>,
        environment: &BTreeMap<String, String>,
        files: &[Spanned<PathBuf>],
        templates: &BTreeMap<String, String>,
    ) -> Result<Program, Mistake> {
        let (executable, arguments) = command.get_ref().0.split_first().expect("a first word");
        let arguments = arguments.iter().map(|argument| self.expand(argument));
        let mut program = Program::new(self.executable(executable)).args(arguments);

        for (name, value) in environment {
            program = program.env(name, self.expand(value));
        }
        for (path, text) in templates {
            program = program.template(path, self.expand(text));
        }
        for file in files {
            let path = file.get_ref();
            let bytes = self.read(path).map_err(|cause| {
                Mistake::at(file, format!("cannot read {}: {cause}", path.display()))
            })?;
            program = program.file(name_in_node(path), bytes);
        }
        Ok(program)
    }

    /// Resolves a path. A bare name stays as it is, for the search of the `PATH`.
    fn executable(&self, word: &str) -> PathBuf {
        let word = word.strip_prefix("{here}/").map_or(word.into(), |rest| format!("./{rest}"));
        if word.contains('/') { self.0.join(word).components().collect() } else { word.into() }
    }

    /// Replaces `{here}`, and leaves the other placeholders and the escaped braces to [`Program`].
    fn expand(&self, text: &str) -> String {
        let here = self.0.to_string_lossy().replace('{', "{{");
        Vec::from_iter(text.split("{{").map(|part| part.replace("{here}", &here))).join("{{")
    }

    fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        let path = self.0.join(path);
        let metadata = fs::metadata(&path)?;
        if !metadata.is_file() || metadata.len() > MAX_FILE_MEBIBYTES << 20 {
            return Err(std::io::Error::other(format!(
                "it is not a file of at most {MAX_FILE_MEBIBYTES} MiB; use `{{here}}` to read it in place"
            )));
        }
        fs::read(path)
    }
}

/// Returns the path of a file's copy in a node's directory. A file from outside the base keeps only its name.
fn name_in_node(path: &Path) -> String {
    let parts = Vec::from_iter(path.components().filter(|part| *part != Component::CurDir));
    let is_inside = parts.iter().all(|part| matches!(part, Component::Normal(_)));
    let kept = if is_inside { &parts[..] } else { &parts[parts.len() - 1..] };
    Vec::from_iter(kept.iter().map(|part| part.as_os_str().to_string_lossy())).join("/")
}

/// Applies the keys that say which faults a role's nodes take.
pub(super) fn with_faults<N: Node>(mut role: Role<N>, keys: &schema::Role) -> Role<N> {
    if keys.reliable {
        role = role.reliable();
    }
    if let Some(nodes) = keys.tolerates {
        role = role.tolerates(nodes);
    }
    if let Some(count) = keys.wipes {
        role = role.wipes(count);
    }
    role
}
