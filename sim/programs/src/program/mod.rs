//! The builder of a role whose nodes run a program.

mod debugger;
mod image;
mod pcap;
mod roles;
mod service;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use harness::{
    Roles, Sim,
    guest::{Hosted, ROOT},
    low_level::text::one_line,
};
use serde::Deserialize;
use sim_image::{
    container::Settings,
    host::{aliases::Aliases, directory_copy::DirectoryCopy, executable::CommandLine},
};
use sim_linux::launch::{
    program_log::OVERLAP_BYTES,
    recipe::{Contents, Readiness, Recipe},
    target::check_debugger,
};

use crate::instance::{
    Instance,
    task::{Action, Check, Definition},
    test_commands,
};

/// The node type of a role that runs a program, and serves the requests of `S`.
pub type ProgramNode<S = ()> = Hosted<Instance<S>>;

/// Creates a simulation with the defaults that suit programs, and no nodes. Add them with [`Sim::role`].
///
/// It has 20 seeds with one aimed run each, 3 clients, runs whose length and load each seed chooses, a client timeout of one second, disks
/// that behave as ext4 does, and 300 runs in at most 150 seconds for shrinking.
pub fn cluster() -> Sim<Roles> {
    Sim::cluster()
        .capture_format(pcap::encode)
        .debugger(check_debugger, debugger::run)
        .seeds(20)
        .aimed_runs(1)
        .clients(3)
        .requests(120)
        .duration(Duration::from_secs(6))
        .varied_runs()
        .client_timeout(Duration::from_secs(1))
        .max_latency(Duration::from_millis(20))
        .strict_disks(false)
        .step_timeout(Duration::from_secs(60))
        .shrink_runs(300)
        .shrink_for(Duration::from_secs(150))
}

/// The consequence of a program's exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Restart {
    /// It is restarted, as by a service manager.
    Always,
    /// It is a job, which is retried until it exits with 0.
    OnFailure,
    /// It is a job, which must exit with 0. A job runs once in each run, before any request or fault.
    Never,
}

/// An unmodified Linux program, with its arguments, its environment and its initial files.
///
/// Arguments, the values of variables and templates may have placeholders:
///
/// | Placeholder | Value |
/// | --- | --- |
/// | `{name}`, `{address}`, `{index}` | The node's host name, its IP address, and its number in its role, from 1 |
/// | `{directory}` | Its directory, `/data`, in which it starts |
/// | `{address:HOST}` | The address of another node |
/// | `{peers:TEXT}` | `TEXT` for each node of the role, itself included, joined by commas |
/// | `{nodes:ROLE:TEXT}` | The same for another role |
///
/// `{{` is a brace. A mistake, such as a missing executable, is reported when the simulation runs.
///
/// ```no_run
/// use programs::Program;
///
/// let primary = Program::new("redis-server").args(["--protected-mode", "no"]).ready_when_listening(6379);
/// let replica = primary.clone().args(["--replicaof", "{address:primary}", "6379"]);
/// programs::cluster().role(primary.role("primary", 1..=1)).role(replica.role("replica", 1..=2)).check();
/// ```
#[derive(Clone, Debug)]
#[must_use = "make a role of it"]
pub struct Program {
    executable: Option<PathBuf>,
    upgrade: Option<PathBuf>,
    image: Option<Settings>,
    /// Whether it has been given arguments, which replace the command of an image.
    has_arguments: bool,
    recipe: Recipe,
    restart: Option<Restart>,
    after: Vec<String>,
    tasks: Vec<Definition>,
    test_timeout: Option<Duration>,
    /// The programs of its role's further nodes, and the names of all, if a compose file gives those.
    replicas: Vec<Program>,
    host_names: Vec<String>,
    gaps: Vec<String>,
    /// Whether its program only keeps a container alive for its test commands.
    is_driver: bool,
    /// Whether its command is the test of a compose file.
    is_test: bool,
    must_keep_running: bool,
    /// Whether its cluster has a further, last node that explores it.
    is_explored: bool,
    /// The error for a rehearsal without any assertion, if its test has nothing else to check.
    error_without_assertions: Option<String>,
    /// The first mistake in its options.
    mistake: Option<String>,
}

impl Program {
    /// Describes the program at a path, or with a name in `PATH`. It may be a script that begins with `#!`.
    pub fn new(executable: impl AsRef<Path>) -> Self {
        Self { executable: Some(executable.as_ref().into()), ..Self::idle() }
    }

    /// Describes a node without a server, which only runs a tool, checks, actions or test commands.
    pub fn idle() -> Self {
        let aliases = Arc::new(Aliases::around(".".as_ref()));
        let recipe = Recipe { start_limit: Duration::from_secs(30), aliases, ..Recipe::default() };
        Self {
            executable: None,
            upgrade: None,
            image: None,
            has_arguments: false,
            recipe,
            restart: None,
            after: Vec::new(),
            tasks: Vec::new(),
            test_timeout: None,
            replicas: Vec::new(),
            host_names: Vec::new(),
            gaps: Vec::new(),
            is_driver: false,
            is_test: false,
            must_keep_running: false,
            is_explored: false,
            error_without_assertions: None,
            mistake: None,
        }
    }

    /// Replaces the aliases of the current directory's project. It must precede the program's files.
    pub(crate) fn with_aliases(mut self, aliases: &Arc<Aliases>) -> Self {
        self.recipe.aliases = aliases.clone();
        self
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl Into<String>) -> Self {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: Into<String>>) -> Self {
        self.has_arguments = true;
        self.recipe.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Sets a variable. A program inherits none, and has only `HOME`, `LANG`, `PATH`, `TZ` and `USER` by default.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.recipe.environment.insert(name.into(), value.into());
        self
    }

    /// Adds a file that each node's directory has before the first start. A path that ends with `/` is an empty directory.
    pub fn file(self, path: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        self.with_file(&path.into(), Contents::Bytes(bytes.into()))
    }

    /// Like [`file`](Self::file), for a text with placeholders.
    pub fn template(self, path: impl Into<String>, text: impl Into<String>) -> Self {
        self.with_file(&path.into(), Contents::Template(text.into()))
    }

    /// Copies a directory of the host, of at most 3,000 entries and 128 MiB, to a path in each node's directory.
    pub fn directory(self, path: impl Into<String>, source: impl AsRef<Path>) -> Self {
        if self.image.is_some() {
            return self.bind(&path.into(), source.as_ref(), false);
        }
        match DirectoryCopy::read(source.as_ref(), &self.recipe.aliases) {
            Ok(copy) => self
                .with_file(path.into().trim_end_matches('/'), Contents::Directory(Arc::new(copy))),
            Err(error) => self.with_mistake(error),
        }
    }

    /// Makes a path in each node's directory a link to a file or a directory of the host. That is read-only, beyond the reach
    /// of faults, and of any size.
    pub fn code(self, path: impl Into<String>, source: impl AsRef<Path>) -> Self {
        if self.image.is_some() {
            return self.bind(&path.into(), source.as_ref(), true);
        }
        match source.as_ref().canonicalize() {
            Ok(source) => self.with_file(
                path.into().trim_end_matches('/'),
                Contents::Code(source.to_string_lossy().into()),
            ),
            Err(error) => {
                self.with_mistake(format!("cannot read {}: {error}", source.as_ref().display()))
            }
        }
    }

    fn with_mistake(mut self, mistake: String) -> Self {
        self.mistake.get_or_insert(mistake);
        self
    }

    /// Finds the executable of a further command, or keeps the mistake.
    fn add_command(
        &mut self,
        subject: &str,
        words: impl IntoIterator<Item: Into<String>>,
    ) -> Option<CommandLine> {
        let words: Vec<String> = words.into_iter().map(Into::into).collect();
        match CommandLine::resolve(&words, self.file_system()) {
            Ok(line) => {
                self.recipe.commands.push(line.clone());
                Some(line)
            }
            Err(error) => {
                self.mistake.get_or_insert(format!("{subject} cannot start: {error}"));
                None
            }
        }
    }

    fn with_file(mut self, path: &str, contents: Contents) -> Self {
        let in_root = path.strip_prefix(&format!("{ROOT}/")).filter(|_| self.image.is_none());
        let relative = in_root.or(path.strip_prefix("./")).unwrap_or(path);
        self.recipe.files.insert(relative.into(), contents);
        self
    }

    /// Declares that it has started once it listens on a TCP port. That is the default of [`serving`](Self::serving).
    pub fn ready_when_listening(mut self, port: u16) -> Self {
        self.recipe.readiness = Some(Readiness::Listening(port));
        self
    }

    /// Declares that it has started once a line of its output contains a text.
    pub fn ready_when_logged(mut self, text: impl Into<String>) -> Self {
        self.recipe.readiness = Some(Readiness::Logged(text.into()));
        self
    }

    /// Declares that it has started once a command on its node exits with 0.
    pub fn ready_when_succeeds(mut self, command: impl IntoIterator<Item: Into<String>>) -> Self {
        self.recipe.readiness = self.add_command("`ready.command`", command).map(Readiness::Probe);
        self
    }

    /// Declares that it has started once it calls `setup_complete` in an SDK of Antithesis.
    pub fn ready_when_setup_complete(mut self) -> Self {
        self.recipe.readiness = Some(Readiness::Announced);
        self.assertions()
    }

    /// Sets the simulated time within which it must start when there is no fault. Default: 30 seconds.
    pub fn ready_within(mut self, limit: Duration) -> Self {
        self.recipe.start_limit = limit;
        self
    }

    /// Lets it exit or crash by itself, after which it is restarted. By default that fails the run.
    pub fn allows_exit(mut self) -> Self {
        self.recipe.allows_exit = true;
        self
    }

    /// Keeps breakpoints out of its code, for a program that reads or copies that. Its threads then stall only after system calls.
    pub fn without_breakpoints(mut self) -> Self {
        self.recipe.refuses_breakpoints = true;
        self
    }

    /// Sets the data that each node's files may hold, in bytes, from 1 MiB to 128 GiB. Default: 512 MiB.
    ///
    /// Holes and preallocated space do not count. The temporary directories may hold as much again. A node that exceeds it ends
    /// the run without a verdict.
    pub fn disk(mut self, bytes: u64) -> Self {
        self.recipe.resources.disk_bytes = Some(bytes);
        self
    }

    /// Sets the memory that each node sees, and that its processes may touch, in bytes, from 16 MiB to 128 GiB. By default it
    /// sees 2 GiB, and may touch 4 GiB.
    ///
    /// A node that exceeds it ends the run without a verdict.
    pub fn memory(mut self, bytes: u64) -> Self {
        self.recipe.resources.memory_bytes = Some(bytes);
        self
    }

    /// Sets the number of cores that each node sees, from 1 to 8. Default: 2. Its threads still run one at a time.
    pub fn cores(mut self, count: u32) -> Self {
        self.recipe.resources.cores = Some(count.into());
        self
    }

    /// Sets what follows its exit. By default that fails the run.
    pub fn restart(mut self, policy: Restart) -> Self {
        self.restart = Some(policy);
        self
    }

    /// Adds a command that prepares each node's disk. The commands run once, in their order and without other nodes, and
    /// every run starts from their result.
    pub fn setup(mut self, command: impl IntoIterator<Item: Into<String>>) -> Self {
        let line =
            self.add_command(&format!("set-up step {}", self.recipe.setup.len() + 1), command);
        self.recipe.setup.extend(line);
        self
    }

    /// Delays its first start until all nodes of a role are ready, or have done their job. A restart does not wait.
    pub fn after(mut self, role: impl Into<String>) -> Self {
        self.after.push(role.into());
        self
    }

    /// Fails a run in which it, or a command on its node, logs a line with this text.
    pub fn forbids_log(mut self, text: impl Into<String>) -> Self {
        let text = text.into();
        if !(1..=OVERLAP_BYTES).contains(&text.len()) || text.contains(['\n', '\r']) {
            return self
                .with_mistake(format!("the forbidden text {text:?} must be a part of one line, of up to {OVERLAP_BYTES} bytes"));
        }
        self.recipe.forbidden_logs.push(one_line(&text.replace('\t', " ")));
        self
    }

    /// Checks the assertions that its nodes make through Antithesis's open SDKs.
    pub fn assertions(mut self) -> Self {
        self.recipe.accepts_assertions = true;
        self
    }

    /// Adds a check.
    pub fn check(mut self, check: Check) -> Self {
        self.tasks.push(check.0);
        self
    }

    /// Adds an action.
    pub fn action(mut self, action: Action) -> Self {
        self.tasks.push(action.0);
        self
    }

    /// Adds the test commands of a directory, whose names have prefixes such as `parallel_driver_`, and checks their
    /// [assertions](Self::assertions). For an image, the directory is one of that.
    pub fn test_commands(mut self, directory: impl AsRef<Path>) -> Self {
        let commands = self.container().and_then(|container| match container {
            Some(container) => test_commands::in_image(&container, directory.as_ref()),
            None => test_commands::on_host(directory.as_ref()),
        });
        match commands {
            Ok(commands) => self.tasks.extend(commands),
            Err(error) => return self.with_mistake(error),
        }

        // A directory of the host is read-only.
        if self.image.is_none() {
            self.recipe.environment.entry("PYTHONDONTWRITEBYTECODE".into()).or_insert("1".into());
        }
        self.assertions()
    }

    /// Sets the simulated time, at most an hour, that a test command may take without faults. Default: 10 minutes.
    pub fn test_timeout(mut self, timeout: Duration) -> Self {
        self.test_timeout = Some(timeout);
        self
    }

    /// Stops the nodes one after another in each run, and restarts them as another executable.
    pub fn upgrades_to(mut self, executable: impl AsRef<Path>) -> Self {
        self.upgrade = Some(executable.as_ref().into());
        self
    }
}
