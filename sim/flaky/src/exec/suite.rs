//! The programs that each seed runs: the command itself, or the test programs that it builds.

use std::{
    env,
    path::{Path, PathBuf},
    sync::Arc,
};

use harness::{
    guest::ROOT,
    low_level::text::{excerpt, unknown},
};
use sim_image::{
    container::{Mount, Settings, Source},
    source::Sources,
};
use sim_linux::{launch::target::UNSUPPORTED, supervision::USER_PROGRAMS};
use tempfile::TempDir;

use super::{
    command::Command,
    outcome::Ending,
    program::Program,
    project::SAVE_DIRECTORY,
    runner::{
        Build, NO_TEST, Remarks, Runner,
        interface::{Invocation, Origin},
        registry::runner_of,
        resolve_shim, rust_variables,
    },
    target::Target,
};

pub(crate) struct Suite {
    pub(crate) runner: Option<Arc<dyn Runner>>,
    /// There is at least one.
    pub(crate) programs: Vec<Program>,
    /// Whether the other programs run after one has failed.
    pub(crate) goes_on_after_failure: bool,
    /// The failures of the user's code that the build has found on the host, such as a doc test that does not compile.
    pub(crate) failures: Vec<String>,
    /// It may hold their executables.
    _scratch: Option<TempDir>,
}

/// The inputs from which a suite is prepared.
pub(crate) struct Preparation<'a> {
    pub(crate) target: &'a Target,
    /// The name of the one test program that is wanted.
    pub(crate) only: Option<&'a str>,
    /// The runner of a command that is not a known one.
    pub(crate) fallback: Option<Arc<dyn Runner>>,
    /// Further variables, which may hold paths of the host.
    pub(crate) variables: Vec<(String, String)>,
    /// The absolute paths that no run sees, because the search writes them.
    pub(crate) hidden: Vec<PathBuf>,
    pub(crate) remarks: Remarks<'a>,
}

impl Suite {
    /// Returns the cause of an ending that is no verdict on the tests.
    pub(crate) fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        self.runner.as_ref()?.obstacle(ending)
    }

    pub(crate) fn exit_code(&self, ending: &Ending) -> u8 {
        self.runner.as_ref().map_or(ending.exit_code(), |runner| runner.exit_code(ending))
    }

    fn of_one(program: Program) -> Self {
        let runner = program.runner.clone();
        Self {
            runner,
            programs: vec![program],
            goes_on_after_failure: false,
            failures: Vec::new(),
            _scratch: None,
        }
    }
}

impl<'a> Preparation<'a> {
    pub(crate) fn new(target: &'a Target, remarks: Remarks<'a>) -> Self {
        Self {
            target,
            only: None,
            fallback: None,
            variables: Vec::new(),
            hidden: Vec::new(),
            remarks,
        }
    }

    /// Builds the tests if their runner does that, and finds the programs and their files.
    pub(crate) fn prepare(&self) -> Result<Suite, String> {
        if let Some(reason) = UNSUPPORTED {
            return Err(reason.into());
        }
        if let Some(reference) = &self.target.image {
            return self.of_image(reference).map(Suite::of_one);
        }

        let invocation = self.invocation(&self.target.command, Origin::Host)?;
        let runner = self.runner_of(&self.target.command).or_else(|| self.fallback.clone());
        if let Some(runner) = &runner
            && let Some(build) = runner.build(&invocation, self.remarks)?
        {
            return self.of_build(runner, build);
        }
        if self.only.is_some() {
            return Err("--only needs the command `cargo test` or `go test`".into());
        }
        self.of_host(runner, invocation).map(Suite::of_one)
    }

    /// A command whose report the user names runs as it is, whatever it may be.
    fn runner_of(&self, command: &[String]) -> Option<Arc<dyn Runner>> {
        runner_of(command).filter(|_| self.target.results.is_none())
    }

    fn invocation(&self, command: &[String], origin: Origin) -> Result<Invocation, String> {
        let (program, arguments) = command.split_first().ok_or("the command is missing")?;
        Ok(Invocation {
            program: program.clone(),
            arguments: arguments.to_vec(),
            variables: self.given_variables()?.into_iter().collect(),
            origin,
        })
    }

    /// Returns the variables of `--env`.
    fn given_variables(&self) -> Result<Vec<(String, String)>, String> {
        let read = |variable: &String| match variable.split_once('=') {
            Some((name, value)) => Ok((name.into(), value.into())),
            None => match env::var(variable) {
                Ok(value) => Ok((variable.clone(), value)),
                Err(error) => Err(format!("--env {variable}: {error}")),
            },
        };
        self.target.env.iter().map(read).collect()
    }

    /// The image has its own tools and variables, so its runner builds nothing.
    fn of_image(&self, reference: &str) -> Result<Program, String> {
        let settings = self.image_settings(reference)?;

        // Without a command of the user's, that of the image applies.
        let (entrypoint, default_command) = settings.default_words();
        let given = &self.target.command;
        let command = if given.is_empty() { default_command } else { given };
        let all = [entrypoint, command].concat();

        // An entrypoint that is not a runner is usually a wrapper, which executes the command.
        let known =
            [&all[..], command].into_iter().find_map(|words| Some((self.runner_of(words)?, words)));
        let (runner, words) = match known {
            Some((runner, words)) => (Some(runner), words),
            None => (self.fallback.clone(), &all[..]),
        };
        let invocation = if words.is_empty() {
            Invocation::default()
        } else {
            self.invocation(words, Origin::Image)?
        };
        self.program(Command::of_image(Ok(settings)).args(given), runner, invocation)
    }

    fn image_settings(&self, reference: &str) -> Result<Settings, String> {
        let target = self.target;
        let mounts = target.mount.iter().map(|text| parse_mount(text)).collect::<Result<_, _>>()?;
        let saved = Path::new(SAVE_DIRECTORY).canonicalize();
        Ok(Settings {
            entrypoint: target.entrypoint.clone().map(|program| vec![program]),
            user: target.user.clone(),
            directory: target.workdir.clone(),
            mounts,
            excluded: saved.into_iter().chain(self.hidden.clone()).collect(),
            ..Settings::new(Sources::new(Path::new(""), None).find(reference)?)
        })
    }

    fn of_host(
        &self,
        runner: Option<Arc<dyn Runner>>,
        invocation: Invocation,
    ) -> Result<Program, String> {
        let real = resolve_shim(&invocation.program)?;
        let path = real.as_deref().unwrap_or(invocation.program.as_ref());
        let mut command = Command::new(path).args(&invocation.arguments).directory(".");
        for (variable, value) in rust_variables(&self.target.command) {
            command = command.path_variable(variable, value);
        }

        if let Some(runner) = &runner {
            // A path such as `.venv/bin/pytest` stands for its environment, which need not be active.
            let tools = path.parent().and_then(|directory| directory.canonicalize().ok());
            command = with_runner(command, runner.as_ref(), tools.as_deref());

            // A command that names its files below `/data` needs the copy there.
            if !invocation.arguments.iter().chain(&self.target.env).any(|word| names_root(word)) {
                command = command.in_place(".");
            }
        }
        self.program(command, runner, invocation)
    }

    fn of_build(&self, runner: &Arc<dyn Runner>, mut build: Build) -> Result<Suite, String> {
        if build.programs.is_empty() {
            if !build.failures.is_empty() {
                let failures = build.failures.join("\n");
                return Err(format!("could not build the tests, so no seed has run: {failures}"));
            }
            return Err(format!("the build has no test program: {NO_TEST}"));
        }
        if let Some(only) = self.only {
            let names = || build.programs.iter().map(|built| built.name.as_str());
            if names().all(|name| name != only) {
                return Err(format!("--only: {}", unknown("test program", only, names())));
            }
            build.programs.retain(|built| built.name == only);
        }

        let of_rust = rust_variables(&self.target.command);
        let mut programs = Vec::new();
        for built in build.programs {
            let test = built.program;
            let mut variables = test.variables.clone();
            variables.extend(self.given_variables()?);
            let invocation = Invocation {
                program: test.executable.to_string_lossy().into_owned(),
                arguments: test.arguments.clone(),
                variables,
                origin: Origin::Build,
            };

            let command = Command::new(test.executable).args(test.arguments).directory(".");
            let mut command = with_runner(command.in_place(test.directory), runner.as_ref(), None);
            for (variable, value) in test.variables {
                command = command.path_variable(variable, value);
            }
            for (variable, value) in &of_rust {
                command = command.path_variable(*variable, value.clone());
            }

            let program = self.program(command, Some(runner.clone()), invocation)?;
            programs.push(Program {
                name: Some(built.name),
                label: Some(built.label),
                has_doc_tests: built.has_doc_tests,
                ..program
            });
        }

        Ok(Suite {
            runner: Some(runner.clone()),
            programs,
            goes_on_after_failure: build.goes_on_after_failure,
            failures: build.failures,
            _scratch: Some(build.scratch),
        })
    }

    /// Applies the options to a command, and prepares it.
    fn program(
        &self,
        mut command: Command,
        runner: Option<Arc<dyn Runner>>,
        invocation: Invocation,
    ) -> Result<Program, String> {
        let target = self.target;
        for (name, value) in &self.variables {
            command = command.path_variable(name, value.clone());
        }
        for (name, value) in self.given_variables()? {
            command = command.env(name, value);
        }
        for path in &target.read_only {
            command = command.read_only(path);
        }

        if target.no_breakpoints {
            command = command.without_breakpoints();
        }
        if let Some(limit) = target.timeout() {
            command = command.timeout(limit);
        }
        if let Some(bytes) = target.disk {
            command = command.disk(bytes);
        }
        if let Some(bytes) = target.memory {
            command = command.memory(bytes);
        }

        let mut job = command.prepare()?;
        job.hide(&self.hidden);
        if let Some(cause) = &job.copy_failure {
            (self.remarks)(&format!(
                "{cause}; the command runs in place, and its changes stay in memory"
            ));
        }
        Ok(Program { runner, invocation, ..Program::of_job(job) })
    }
}

fn parse_mount(text: &str) -> Result<Mount, String> {
    let failure = |cause: &str| format!("--mount {}: {cause}", excerpt(text.as_bytes()));
    let paths = text.strip_suffix(":ro").unwrap_or(text);
    let (source, target) = paths.rsplit_once(':').ok_or_else(|| failure("expected SOURCE:PATH"))?;

    let source = Path::new(source).canonicalize().map_err(|error| failure(&error.to_string()))?;
    Ok(Mount { target: target.into(), source: Source::Bind(source), is_read_only: paths != text })
}

/// Returns whether an argument or a variable has a path that begins at the node's own directory.
fn names_root(word: &str) -> bool {
    word.split(['=', ':']).any(|part| Path::new(part).starts_with(ROOT))
}

/// Gives a command the variables with which its tests find what they find in the user's shell. `tools` has the programs that belong
/// to the runner's own installation.
fn with_runner(command: Command, runner: &dyn Runner, tools: Option<&Path>) -> Command {
    // The user's choice of an interpreter must precede the system's.
    let tools = tools.map(|directory| format!("{}:", directory.display())).unwrap_or_default();
    let mut command =
        command.path_variable("PATH", format!("{tools}{USER_PROGRAMS}:/usr/bin:/bin"));

    for (name, value) in runner.variables() {
        command = command.path_variable(name, value);
    }
    command
}
