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
    schema::{self, ClientProgram, Command, Cores, Disk, Memory},
};
use crate::program::Program;

/// The size of an initial file, of which each node of each run has a copy.
const MAX_FILE_MEBIBYTES: u64 = 16;

/// The absolute directory of the TOML file, to which its paths are relative.
pub(super) struct Base(pub(super) PathBuf);

impl Base {
    pub(super) fn server(&self, table: &Spanned<schema::Role>) -> Result<Program, Mistake> {
        let role = table.get_ref();
        let mut program = self.program(role.command.as_ref(), &role.environment, &role.templates);
        program = self.with_files(program, &role.files, &role.code)?;
        program = self
            .with_readiness(program, &role.ready)
            .map_err(|message| Mistake::at(table, message))?;

        program = with_resources(program, role.disk, role.memory, role.cores);
        program = role.setup.iter().fold(program, |program, step| program.setup(self.words(step)));
        program = role.after.iter().fold(program, Program::after);
        program = role.forbidden_logs.iter().fold(program, Program::forbids_log);

        if let Some(directory) = &role.test_commands {
            program = program.test_commands(self.0.join(directory));
        }
        if let Some(timeout) = role.test_timeout {
            program = program.test_timeout(timeout.0);
        }
        if let Some(executable) = &role.upgrade {
            program = program.upgrades_to(self.executable(executable));
        }
        if let Some(policy) = role.restart {
            program = program.restart(policy);
        }
        if role.breakpoints == Some(false) {
            program = program.without_breakpoints();
        }
        if role.allows_exit {
            program = program.allows_exit();
        }
        Ok(program)
    }

    pub(super) fn client(&self, client: &ClientProgram) -> Result<Program, Mistake> {
        let program = self.program(Some(&client.command), &client.environment, &client.templates);
        let program = with_resources(program, client.disk, client.memory, client.cores);
        self.with_files(
            client.after.iter().fold(program, Program::after),
            &client.files,
            &client.code,
        )
    }

    /// Returns the words of a command, with the paths that refer to the file resolved.
    pub(super) fn words(&self, Command(words): &Command) -> Vec<String> {
        let executable = self.executable(&words[0]).to_string_lossy().into_owned();
        [executable].into_iter().chain(words[1..].iter().map(|word| self.expand(word))).collect()
    }

    fn program(
        &self,
        command: Option<&Spanned<Command>>,
        environment: &BTreeMap<String, String>,
        templates: &BTreeMap<String, String>,
    ) -> Program {
        let words = command.map(|command| self.words(command.get_ref()));
        let mut program =
            words.map_or_else(Program::idle, |words| Program::new(&words[0]).args(&words[1..]));

        for (name, value) in environment {
            program = program.env(name, self.expand(value));
        }
        for (path, text) in templates {
            program = program.template(path, self.expand(text));
        }
        program
    }

    fn with_readiness(
        &self,
        mut program: Program,
        ready: &schema::Ready,
    ) -> Result<Program, &'static str> {
        let schema::Ready { port, log, command, setup_complete, within } = ready;
        if let Some(limit) = within {
            program = program.ready_within(limit.0);
        }

        match (port, log, command, setup_complete) {
            (None, None, None, false) => Ok(program),
            (Some(port), None, None, false) => Ok(program.ready_when_listening(*port)),
            (_, Some(text), None, false) => Ok(program.ready_when_logged(text)),
            (None, None, Some(command), false) => {
                Ok(program.ready_when_succeeds(self.words(command)))
            }
            (None, None, None, true) => Ok(program.ready_when_setup_complete()),
            _ => Err("`ready` takes only one of `port`, `log`, `command` and `setup_complete`"),
        }
    }

    fn with_files(
        &self,
        mut program: Program,
        files: &[Spanned<PathBuf>],
        code: &[Spanned<PathBuf>],
    ) -> Result<Program, Mistake> {
        let unreadable = |file: &Spanned<PathBuf>, cause| {
            Mistake::at(file, format!("cannot read {}: {cause}", file.get_ref().display()))
        };

        for file in files {
            let path = file.get_ref();
            program = if self.0.join(path).is_dir() {
                program.directory(name_in_node(path), self.0.join(path))
            } else {
                program.file(
                    name_in_node(path),
                    self.read(path).map_err(|cause| unreadable(file, cause))?,
                )
            };
        }
        for file in code {
            let source = self
                .0
                .join(file.get_ref())
                .canonicalize()
                .map_err(|cause| unreadable(file, cause))?;
            program = program.code(name_in_node(file.get_ref()), source);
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

fn with_resources(
    mut program: Program,
    disk: Option<Disk>,
    memory: Option<Memory>,
    cores: Option<Cores>,
) -> Program {
    if let Some(Disk(bytes)) = disk {
        program = program.disk(bytes);
    }
    if let Some(Memory(bytes)) = memory {
        program = program.memory(bytes);
    }
    if let Some(Cores(count)) = cores {
        program = program.cores(count);
    }
    program
}

/// Returns the path of a file's copy in a node's directory. A file from outside the base keeps only its name.
fn name_in_node(path: &Path) -> String {
    let parts = Vec::from_iter(path.components().filter(|part| *part != Component::CurDir));
    let is_inside = parts.iter().all(|part| matches!(part, Component::Normal(_)));
    let kept = if is_inside { &parts[..] } else { &parts[parts.len() - 1..] };
    Vec::from_iter(kept.iter().map(|part| part.as_os_str().to_string_lossy())).join("/")
}

/// Applies the keys that say which faults a role's nodes take.
pub(super) fn with_faults<N: Node>(
    mut role: Role<N>,
    keys: &schema::Role,
    is_reliable: bool,
) -> Role<N> {
    if is_reliable {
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
