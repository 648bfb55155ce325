//! The builder of a role whose nodes run a program.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use harness::{
    Role, Roles, Sim, Spec,
    guest::{Hosted, ProgramTraits, ROOT},
    workload::Requests,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    driver::{Codec, Route},
    executable::Executable,
    instance::{Instance, Setup},
    protocol::Protocol,
    recipe::{Contents, Readiness, Recipe},
    target::UNSUPPORTED,
};

/// The node type of a role that runs a program, and serves the requests of `S`.
pub type ProgramNode<S = ()> = Hosted<Instance<S>>;

/// Creates a simulation with the defaults that suit programs, and no nodes. Add them with [`Sim::role`].
///
/// It has 20 seeds with one aimed run each, 3 clients, 120 requests in 6 simulated seconds, a client timeout of one second, disks
/// that behave as ext4 does, and 300 runs in at most 150 seconds for shrinking.
pub fn cluster() -> Sim<Roles> {
    Sim::cluster()
        .seeds(20)
        .aimed_runs(1)
        .clients(3)
        .requests(120)
        .duration(Duration::from_secs(6))
        .client_timeout(Duration::from_secs(1))
        .max_latency(Duration::from_millis(20))
        .strict_disks(false)
        .step_timeout(Duration::from_secs(60))
        .shrink_runs(300)
        .shrink_for(Duration::from_secs(150))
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
    executable: PathBuf,
    upgrade: Option<PathBuf>,
    recipe: Recipe,
}

impl Program {
    /// Describes the program at a path, or with a name in `PATH`. It may be a script that begins with `#!`.
    pub fn new(executable: impl AsRef<Path>) -> Self {
        let recipe = Recipe { start_limit: Duration::from_secs(30), ..Recipe::default() };
        Self { executable: executable.as_ref().into(), upgrade: None, recipe }
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl Into<String>) -> Self {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: Into<String>>) -> Self {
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

    fn with_file(mut self, path: &str, contents: Contents) -> Self {
        let relative =
            path.strip_prefix(&format!("{ROOT}/")).or(path.strip_prefix("./")).unwrap_or(path);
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

    /// Stops the nodes one after another in each run, and restarts them as another executable.
    pub fn upgrades_to(mut self, executable: impl AsRef<Path>) -> Self {
        self.upgrade = Some(executable.as_ref().into());
        self
    }

    /// Makes a role to which the harness sends no requests. Other nodes reach it over the network.
    pub fn role(self, name: &str, sizes: RangeInclusive<u32>) -> Role<ProgramNode> {
        self.into_role(name, sizes, None)
    }

    /// Makes a role that serves the workload's requests on a TCP port.
    pub fn serving<P: Protocol>(
        mut self,
        name: &str,
        sizes: RangeInclusive<u32>,
        port: u16,
        protocol: P,
    ) -> Role<ProgramNode<Requests<P::Workload>>> {
        self.recipe.readiness.get_or_insert(Readiness::Listening(port));
        self.into_role(name, sizes, Some((Arc::new(protocol), Route::Port(port))))
    }

    /// Makes a role of clients, which read requests from their standard input, and write replies to their standard output. They
    /// never crash.
    pub fn client<P: Protocol>(
        self,
        name: &str,
        sizes: RangeInclusive<u32>,
        protocol: P,
    ) -> Role<ProgramNode<Requests<P::Workload>>> {
        self.into_role(name, sizes, Some((Arc::new(protocol), Route::Pipes))).reliable()
    }

    fn into_role<S: Spec>(
        mut self,
        name: &str,
        sizes: RangeInclusive<u32>,
        requests: Option<(Arc<dyn Codec<S>>, Route)>,
    ) -> Role<ProgramNode<S>> {
        // A builder cannot fail, so the role carries a mistake until the simulation runs.
        let resolved = self.resolve();
        let traits = ProgramTraits {
            fingerprint: resolved.clone().unwrap_or(0),
            has_upgrade: self.upgrade.is_some(),
            is_client: matches!(requests, Some((_, Route::Pipes))),
            mistake: resolved.err(),
        };
        Role::new(name, sizes).program(traits).config(Setup { recipe: self.recipe, requests })
    }

    /// Finds the executables, and returns a hash of them, the command and the files.
    fn resolve(&mut self) -> Result<u64, String> {
        if let Some(reason) = UNSUPPORTED {
            return Err(reason.into());
        }
        self.recipe.validate()?;
        let executable = Executable::find(&self.executable)?;
        let upgrade = self.upgrade.as_deref().map(Executable::find).transpose()?;

        let hashes = (executable.hash, upgrade.as_ref().map(|it| it.hash));
        self.recipe.executable = executable.path;
        self.recipe.upgrade = upgrade.map(|it| it.path);

        let Recipe { arguments, environment, files, .. } = &self.recipe;
        Ok(xxh3_64(format!("{hashes:?} {arguments:?} {environment:?} {files:?}").as_bytes()))
    }
}
