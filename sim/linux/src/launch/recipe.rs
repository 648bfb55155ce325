//! The description of a role's program, from which each of its nodes starts.

use std::{collections::BTreeMap, fmt::Debug, io, path::Path, rc::Rc, sync::Arc, time::Duration};

use harness::{
    guest::{InodeKind, ROOT, Volume, WaitLoops},
    low_level::sort,
};
use sim_image::{
    container::{Container, Settings},
    host::{
        aliases::{Aliases, PROJECT},
        directory_copy::DirectoryCopy,
        executable::{CommandLine, search_path},
    },
    root::Root,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    container::{
        Health, {self},
    },
    placeholders::{View, literal},
    service::ServiceRules,
};
use crate::supervision::{
    CORES, Launch, Mode, ProcessArguments, SDK_DIRECTORY, SDK_FILE, TEMPORARY_DIRECTORIES, USER,
    USER_PROGRAMS,
    names::NameTable,
    resources::{Resources, remedy},
};

const SDK_VARIABLES: [(&str, &str); 2] =
    [("ANTITHESIS_SDK_LOCAL_OUTPUT", SDK_FILE), ("ANTITHESIS_OUTPUT_DIR", SDK_DIRECTORY)];

const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin:/usr/sbin";

#[derive(Clone, Debug)]
pub enum Contents {
    Bytes(Vec<u8>),
    Template(String),
    Directory(Arc<DirectoryCopy>),
    /// A link to this path of the host.
    Code(String),
}

/// The sign that a program has started.
#[derive(Clone, Debug)]
pub enum Readiness {
    Listening(u16),
    Logged(String),
    /// This command has exited with 0. It is retried until then.
    Probe(CommandLine),
    /// The role's own command has exited with 0.
    Job {
        command: CommandLine,
        is_retried: bool,
    },
    /// The health check of its container has succeeded. It is retried until then.
    Healthy,
    /// An SDK has reported that the set-up is complete.
    Announced,
}

#[derive(Clone, Debug, Default)]
pub struct Recipe {
    /// The absolute paths of its executable, and of the one to which it upgrades. In a container any name will do.
    pub executable: Option<String>,
    pub upgrade: Option<String>,
    pub arguments: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub files: BTreeMap<String, Contents>,
    pub readiness: Option<Readiness>,
    pub start_limit: Duration,
    pub allows_exit: bool,
    pub refuses_breakpoints: bool,
    pub setup: Vec<CommandLine>,
    /// All commands that may run beside the program. The host's files that they name must be visible.
    pub commands: Vec<CommandLine>,
    pub forbidden_logs: Vec<String>,
    pub accepts_assertions: bool,
    pub resources: Resources,
    pub names: Arc<NameTable>,
    /// The places at which its nodes see the paths of its executables and its code.
    pub aliases: Arc<Aliases>,

    /// With this, it runs in an image. The rest applies only then.
    pub container: Option<Arc<Container>>,
    pub health: Option<Health>,
    /// Whether its first start is its set-up.
    pub initializes_once: bool,
    /// Whether it is so if that start turns out to need no other node.
    pub may_initialize_once: bool,
    /// Whether it may end for good with code 0.
    pub may_finish: bool,
    /// Whether it is ready only once some node has announced that the set-up is complete.
    pub awaits_set_up: bool,
    /// The time between its stop signal and a kill, unless that is the default.
    pub grace_period: Option<Duration>,
    pub service: ServiceRules,
}

impl Recipe {
    pub fn validate(&self) -> Result<(), String> {
        self.resources.validate()?;

        let is_invalid = |path: &&String| {
            let path = path.strip_prefix('/').filter(|_| self.container.is_some()).unwrap_or(path);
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

        let is_checked = self.accepts_assertions && self.container.is_none();
        if is_checked { self.validate_sdk_variables() } else { Ok(()) }
    }

    /// Rejects the variables with which an SDK would drop assertions silently.
    fn validate_sdk_variables(&self) -> Result<(), String> {
        if let Some((name, _)) =
            SDK_VARIABLES.iter().find(|(name, _)| self.environment.contains_key(*name))
        {
            return Err(format!("it sets {name}, so its assertions would not be checked"));
        }

        let Some(path) = self.environment.get("ANTITHESIS_ASSERTION_CATALOG") else {
            return Ok(());
        };
        let in_node = Path::new(ROOT).join(path);
        let is_copied =
            self.files.keys().any(|file| in_node.starts_with(Path::new(ROOT).join(file)));
        let may_be_made = !self.setup.is_empty() && in_node.starts_with(ROOT);
        if is_copied
            || may_be_made
            || Path::new(&self.aliases.real(path)).exists() && path.starts_with('/')
        {
            return Ok(());
        }
        Err(format!(
            "its nodes have no catalog at {path:?}; for a file beside the test, start with `{{here}}/`"
        ))
    }

    /// Writes the initial files to a new volume.
    pub fn install(&self, volume: &Volume, view: View<'_>) -> Result<(), String> {
        if let Some(container) = &self.container {
            return self.install_container(volume, container, view);
        }
        self.limit_disk(volume);

        for (path, contents) in &self.files {
            let installed = match contents {
                Contents::Bytes(bytes) => volume.install(path, bytes),
                Contents::Directory(copy) => {
                    let directory = format!("{path}/");
                    volume.install(&directory, &[]).and_then(|()| {
                        copy.tree.install(volume, &directory).map_err(|error| {
                            io::Error::other(format!("{error}. If it does not fit, raise `disk`"))
                        })
                    })
                }
                Contents::Code(target) => install_link(volume, path, &self.aliases.shown(target)),
                Contents::Template(text) => {
                    let text = view
                        .expand(text)
                        .map_err(|error| format!("in the file {path}: {error}"))?;
                    volume.install(path, text.as_bytes())
                }
            };
            installed.map_err(|error| {
                format!("failed to create the file {path}: {}", explain_disk_error(error))
            })?;
        }
        Ok(())
    }

    pub(crate) fn limit_disk(&self, volume: &Volume) {
        let point = if self.container.is_some() { "" } else { ROOT };
        volume.set_quota(self.resources.max_disk_bytes(), point);
    }

    /// Returns a hash of its arguments, its environment, its files, its other commands and its resources.
    pub fn fingerprint(&self, executables: &impl Debug) -> u64 {
        let Self { arguments, environment, .. } = self;
        let mut plain = BTreeMap::new();
        let mut rest = String::new();
        for (path, contents) in &self.files {
            match contents {
                Contents::Directory(copy) => rest += &format!(" {path} {}", copy.tree.hash()),
                Contents::Code(_) => rest += &format!(" {path}"),
                Contents::Bytes(_) | Contents::Template(_) => _ = plain.insert(path, contents),
            }
        }

        rest.extend(self.commands.iter().map(|it| format!(" {} {:?}", it.hash, it.arguments)));

        // Saved scenarios have hashes without the default ones.
        if self.resources != Resources::default() {
            rest += &format!(" {:?}", self.resources);
        }
        if let Some(container) = &self.container {
            let Self { executable, health, names, initializes_once, .. } = self;
            rest += &format!(" {:?}", (container, executable, health, names, initializes_once));
        }
        rest += &self.service.fingerprint();
        xxh3_64(format!("{executables:?} {arguments:?} {environment:?} {plain:?}{rest}").as_bytes())
    }

    /// Iterates over the shims that its commands name. pyenv, rbenv, asdf and mise all keep theirs in a directory of that name.
    pub fn shims(&self) -> impl Iterator<Item = &String> {
        let of_commands =
            self.commands.iter().flat_map(|it| it.program.iter().chain(&it.arguments));
        let words = of_commands.chain(&self.executable).chain(&self.arguments);
        words.filter(|path| self.container.is_none() && path.rsplit('/').nth(1) == Some("shims"))
    }

    /// Iterates over the paths of its code on the host.
    fn code(&self) -> impl Iterator<Item = &String> {
        self.files.values().filter_map(|contents| match contents {
            Contents::Code(path) => Some(path),
            _ => None,
        })
    }

    /// Returns the path at which its nodes see one of its executables.
    fn shown(&self, path: &str) -> String {
        if self.container.is_some() { path.into() } else { self.aliases.shown(path) }
    }

    /// Describes a process of a node, with the placeholders of its arguments and variables replaced.
    pub(crate) fn process(
        &self,
        program: &[String],
        arguments: &[String],
        view: View<'_>,
    ) -> Result<ProcessArguments, String> {
        let mut words: Vec<_> = program.iter().map(|word| self.shown(word)).collect();
        for argument in arguments {
            words.push(view.expand(argument)?);
        }

        let mut environment = match &self.container {
            Some(container) => container::environment(container, view),
            None => host_environment(&words[0]),
        };
        environment.retain(|name, _| !self.service.unset_variables.contains(*name));

        // Python would cache a module's bytecode beside its link, where a power failure can tear it.
        if self.code().next().is_some() {
            environment.insert("PYTHONDONTWRITEBYTECODE", "1".into());
        }
        for (name, value) in &self.environment {
            environment.insert(name, view.expand(value)?);
        }

        // An image may set these for runs on a developer's machine.
        if self.accepts_assertions {
            environment.extend(SDK_VARIABLES.map(|(name, value)| (name, value.into())));
        }

        let environment =
            environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let directory = self.container.as_ref().map(|container| container.directory.clone());
        Ok(ProcessArguments { words, environment, directory, user: None, original: None })
    }

    /// Describes one start of a node.
    pub fn launch(&self, view: View<'_>, seed: u64, is_upgraded: bool) -> Result<Launch, String> {
        let executable = self.upgrade.as_ref().filter(|_| is_upgraded).or(self.executable.as_ref());
        let program =
            executable.map(|path| self.process(std::slice::from_ref(path), &self.arguments, view));

        Ok(Launch {
            program: program.transpose()?,
            aliases: self.aliases.clone(),
            host_paths: self.host_paths(executable),
            hidden: Vec::new(),
            seed,
            scheduler_seed: seed,
            min_sleep: Duration::ZERO,
            cores: self.resources.cores.unwrap_or(CORES),
            resources: self.resources,
            has_breakpoints: !self.refuses_breakpoints,
            traces_lines: false,
            node: view.node,
            hosts: view.hosts.to_vec(),
            roles: view.roles.to_vec(),
            names: self.names.clone(),
            container: self.container.clone(),
            presences: None,
            shared_volumes: Rc::default(),
            host_reads: None,
            prefix_cache: None,
            host_cache: None,
            cpu_account: None,
            core_prefix: None,
            is_recorded: false,
            lookups: None,
            wait_loops: WaitLoops::default(),
            read_only: self.code().map(|path| self.aliases.shown(path)).collect(),
            accepts_assertions: self.accepts_assertions,
            mode: Mode::Server,
        })
    }

    /// Returns its project, and the entries of the host's temporary directories that its commands, variables and files name.
    fn host_paths(&self, executable: Option<&String>) -> Vec<String> {
        if self.container.is_some() {
            return Vec::new();
        }

        let mut paths = search_path();
        paths.extend(self.aliases.project().map(Into::into));
        for program in self.commands.iter().flat_map(|it| &it.program).chain(executable) {
            paths.push(program.into());
            paths.extend(std::fs::canonicalize(program));
        }

        let mut texts = Vec::from_iter(self.arguments.iter().chain(self.environment.values()));
        texts.extend(self.commands.iter().flat_map(|it| &it.arguments));
        for contents in self.files.values() {
            match contents {
                Contents::Bytes(_) => {}
                Contents::Template(text) => texts.push(text),
                Contents::Directory(copy) => paths.extend(copy.shown.iter().map(Into::into)),
                Contents::Code(path) => paths.push(path.into()),
            }
        }

        let mut entries =
            sort::set(paths.iter().filter_map(|path| temporary_entry(path.to_str()?)));
        entries.extend(texts.into_iter().flat_map(|text| temporary_entries(text)));
        entries.extend(self.aliases.project().map(|_| PROJECT.into()));
        entries.into_iter().collect()
    }
}

/// Returns the variables that a program of the host has before the user's own.
fn host_environment(executable: &str) -> BTreeMap<&'static str, String> {
    let directory = executable.rsplit_once('/').map_or("", |(directory, _)| directory);
    sort::map([
        ("HOME", ROOT.to_owned()),
        ("LANG", "C.UTF-8".into()),
        ("PATH", format!("{DEFAULT_PATH}:{directory}:{USER_PROGRAMS}")),
        ("TZ", "UTC".into()),
        ("USER", USER.into()),
    ])
}

/// Adds the remedy to the error of an initial file that does not fit on the disk.
fn explain_disk_error(error: io::Error) -> String {
    if error.kind() == io::ErrorKind::QuotaExceeded {
        format!("{error}. {}", remedy("disk", false))
    } else {
        error.to_string()
    }
}

fn install_link(volume: &Volume, path: &str, target: &str) -> io::Result<()> {
    if let Some(end) = path.rfind('/') {
        volume.install(&path[..=end], &[])?;
    }
    volume.install_inode(path, InodeKind::Symlink(target.into()), &[], 0)?;
    volume.settle();
    Ok(())
}

/// Returns the existing entries of the temporary directories in which the paths of a text are.
fn temporary_entries(text: &str) -> Vec<String> {
    let is_separator = |character: char| character.is_whitespace() || "=:,;\"'".contains(character);
    text.split(is_separator).chain([text]).filter_map(temporary_entry).collect()
}

/// Returns the existing entry of a temporary directory in which a path is.
pub fn temporary_entry(path: &str) -> Option<String> {
    let directory = TEMPORARY_DIRECTORIES
        .iter()
        .find(|directory| path.starts_with(&format!("{directory}/")))?;
    let name = path[directory.len() + 1..].split('/').next().filter(|name| !name.is_empty())?;
    Some(format!("{directory}/{name}")).filter(|entry| Path::new(entry).exists())
}

/// The steps that only the recipe of an image has.
impl Recipe {
    /// Assembles its container, unless it has that already.
    pub fn build_container(&mut self, settings: &Settings) -> Result<Arc<Container>, String> {
        if let Some(container) = &self.container {
            return Ok(container.clone());
        }
        Ok(self.container.insert(Arc::new(settings.build()?)).clone())
    }

    /// Puts the entrypoint before its arguments, or before the image's own if it has been given none. Removes and returns the
    /// first word.
    pub fn apply_entrypoint(
        &mut self,
        settings: &Settings,
        has_arguments: bool,
    ) -> Result<String, String> {
        let (entrypoint, default_arguments) = settings.default_words();
        let prefix = entrypoint.iter().chain(if has_arguments { &[] } else { default_arguments });
        self.arguments.splice(..0, prefix.map(|word| literal(word)));

        // An entrypoint is reset with one empty word.
        let start = self.arguments.iter().position(|word| !word.is_empty());
        let start = start.ok_or("its image has no entrypoint and no command, so give it one")?;
        let program = self.arguments.drain(..=start).next_back().unwrap_or_default();
        Ok(program.replace("{{", "{"))
    }

    /// Gives a new volume the image alone.
    pub(super) fn install_image(&self, volume: &Volume, container: &Container) {
        self.limit_disk(volume);
        volume.install_base(container.root.clone(), Root::TOP);
    }

    fn install_container(
        &self,
        volume: &Volume,
        container: &Container,
        view: View<'_>,
    ) -> Result<(), String> {
        self.install_image(volume, container);

        for (path, contents) in &self.files {
            let failure = |cause: String| format!("failed to create the file {path}: {cause}");
            let bytes = match contents {
                Contents::Bytes(bytes) => bytes.clone(),
                Contents::Template(text) => view.expand(text).map_err(failure)?.into_bytes(),
                Contents::Directory(_) | Contents::Code(_) => unreachable!("it mounts those"),
            };
            container::install_file(volume, container, path, &bytes)
                .map_err(|it| failure(it.to_string()))?;
        }
        Ok(())
    }
}
