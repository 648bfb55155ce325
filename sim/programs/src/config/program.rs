//! The programs of the roles and of the client.

use std::{
    collections::BTreeMap,
    fs,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use sim_image::{
    host::{aliases::Aliases, executable::FileSystem},
    source::Sources,
};
use toml::Spanned;

use super::{
    compose::Project,
    error::Mistake,
    schema::{
        ClientProgram, Command, Cores, Disk, Memory, {self},
    },
};
use crate::program::Program;

/// The size of an initial file, of which each node of each run has a copy.
const MAX_FILE_MEBIBYTES: u64 = 16;

pub(super) const NO_IMAGES: &str = "no image can be read here";

/// What the keys of a file refer to.
pub(super) struct Base {
    /// The absolute directory of the file, to which its paths are relative.
    pub(super) directory: PathBuf,
    pub(super) aliases: Arc<Aliases>,
    /// Without this, it may name no image.
    pub(super) sources: Option<Sources>,
    /// The paths that no mount shows.
    pub(super) excluded: Vec<PathBuf>,
    /// The roles of its compose file, which are none if it has none.
    pub(super) project: Project,
}

impl Base {
    /// Returns the program of a role that is no service.
    pub(super) fn server(&self, table: &Spanned<schema::Role>) -> Result<Program, Mistake> {
        let role = table.get_ref();
        let Some(reference) = &role.image else {
            return self.with_keys(self.host_program(role.command.as_ref()), table);
        };

        let sources = self.sources.as_ref().ok_or_else(|| Mistake::at(reference, NO_IMAGES))?;
        let image = sources.find(reference.get_ref()).map_err(|it| Mistake::at(reference, it))?;
        let mut program = Program::of_image(image)
            .with_settings("`image`", |settings| settings.excluded.clone_from(&self.excluded));
        if let Some(command) = &role.command {
            program = program.args(&command.get_ref().0);
        }
        self.with_keys(program, table)
    }

    /// Applies the keys of a role, other than those that choose its program.
    pub(super) fn with_keys(
        &self,
        mut program: Program,
        table: &Spanned<schema::Role>,
    ) -> Result<Program, Mistake> {
        let role = table.get_ref();
        let file_system = program.file_system();
        if let Some(words) = &role.entrypoint {
            program = program.entrypoint(words);
        }
        if let Some(user) = &role.user {
            program = program.user(user);
        }
        for (path, source) in &role.mounts {
            program = program.mount(path, self.directory.join(source));
        }
        if let Some(is_once) = role.initialize {
            program = program.initializing(is_once);
        }

        program = self.with_texts(program, &role.environment, &role.templates);
        program = self.with_files(program, &role.files, &role.code)?;
        program = self
            .with_readiness(program, &role.ready)
            .map_err(|message| Mistake::at(table, message))?;

        program = with_resources(program, role.disk, role.memory, role.cores);
        program = role
            .setup
            .iter()
            .fold(program, |program, step| program.setup(self.words(step, file_system)));
        program = role.after.iter().fold(program, Program::after);
        program = role.forbidden_logs.iter().fold(program, Program::forbids_log);

        if let Some(directory) = &role.test_commands {
            program = program.test_commands(match file_system {
                FileSystem::Host => self.directory.join(directory),
                FileSystem::Image => directory.clone(),
            });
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
        let program = self.host_program(Some(&client.command)).with_name_table(&self.project.names);
        let program = self.with_texts(program, &client.environment, &client.templates);
        let program = with_resources(program, client.disk, client.memory, client.cores);
        self.with_files(
            client.after.iter().fold(program, Program::after),
            &client.files,
            &client.code,
        )
    }

    /// Returns the words of a command. On the host, the paths that refer to the file are resolved.
    pub(super) fn words(&self, Command(words): &Command, file_system: FileSystem) -> Vec<String> {
        if file_system == FileSystem::Image {
            return words.clone();
        }

        let executable = self.executable(&words[0]).to_string_lossy().into_owned();
        [executable].into_iter().chain(words[1..].iter().map(|word| self.expand(word))).collect()
    }

    fn host_program(&self, command: Option<&Spanned<Command>>) -> Program {
        let words = command.map(|command| self.words(command.get_ref(), FileSystem::Host));
        let program =
            words.map_or_else(Program::idle, |words| Program::new(&words[0]).args(&words[1..]));
        program.with_aliases(&self.aliases)
    }

    fn with_texts(
        &self,
        mut program: Program,
        environment: &BTreeMap<String, String>,
        templates: &BTreeMap<String, String>,
    ) -> Program {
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
                let words = self.words(command, program.file_system());
                Ok(program.ready_when_succeeds(words))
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
            let is_mounted = program.file_system() == FileSystem::Image;
            program = if is_mounted || self.directory.join(path).is_dir() {
                program.directory(name_in_node(path), self.directory.join(path))
            } else {
                program.file(
                    name_in_node(path),
                    self.read(path).map_err(|cause| unreadable(file, cause))?,
                )
            };
        }
        for file in code {
            let source = self
                .directory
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
        if word.contains('/') {
            self.directory.join(word).components().collect()
        } else {
            word.into()
        }
    }

    /// Replaces `{here}`, and leaves the other placeholders and the escaped braces to [`Program`].
    fn expand(&self, text: &str) -> String {
        let expand_part = |part: &str| {
            let mut pieces = part.split("{here}");
            let start = pieces.next().unwrap_or_default().to_owned();
            pieces.fold(start, |expanded, rest| expanded + &self.here_before(rest))
        };
        text.split("{{").map(expand_part).collect::<Vec<_>>().join("{{")
    }

    /// Returns the path at which a node sees the file's directory, followed by a text.
    fn here_before(&self, mut rest: &str) -> String {
        // A program may drop each `..` without asking the kernel, and an alias has another parent than its directory.
        let mut directory = self.directory.as_path();
        while let Some(parent) = directory.parent()
            && rest.starts_with("/../")
        {
            directory = parent;
            rest = &rest["/..".len()..];
        }

        let shown = self.aliases.shown(&directory.to_string_lossy());
        shown.trim_end_matches('/').replace('{', "{{") + rest
    }

    fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        let path = self.directory.join(path);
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
