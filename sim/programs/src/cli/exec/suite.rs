//! The programs that each seed runs: the command itself, or the test programs that it builds.

use std::{env, path::Path, sync::Arc};

use harness::guest::ROOT;
use tempfile::TempDir;

use super::{
    printer::remark,
    runner::{Build, NO_TEST, Runner, resolve_shim, rust_variables},
};
use crate::{
    cli::arguments::Exec,
    exec::{Command, Ending, job::Job, project::SAVE_DIRECTORY},
    image::{
        container::{Mount, Settings, Source},
        source::Sources,
    },
    launch::target::UNSUPPORTED,
    text::{excerpt, unknown},
};

#[derive(Clone)]
pub(super) struct Program {
    /// Its name for `--only`, if it is a test program of a build.
    pub(super) name: Option<String>,
    pub(super) job: Arc<Job>,
}

pub(super) struct Suite {
    pub(super) runner: Option<Runner>,
    /// There is at least one.
    pub(super) programs: Vec<Program>,
    /// It may hold their executables.
    _scratch: Option<TempDir>,
}

impl Suite {
    pub(super) fn prepare(arguments: &Exec) -> Result<Self, String> {
        if let Some(reason) = UNSUPPORTED {
            return Err(reason.into());
        }

        if let Some(reference) = &arguments.image {
            // The image has its own tools and variables, so its runner only serves to interpret the results.
            let settings = image_settings(reference, arguments)?;
            let runner = runner_in_image(&settings, &arguments.command);

            let command = Command::of_image(Ok(settings)).args(&arguments.command);
            let job = prepare(command, arguments)?;
            return Ok(Self {
                runner,
                programs: vec![Program { name: None, job }],
                _scratch: None,
            });
        }

        let (program, words) = arguments.command.split_first().expect("the command is required");
        let runner = Runner::of(program, words);
        if let Some(runner) = runner
            && let Some(build) = runner.build(program, words)?
        {
            return Self::of_build(arguments, runner, build);
        }
        if arguments.only.is_some() {
            return Err("--only needs the command `cargo test` or `go test`".into());
        }

        let real = resolve_shim(program)?;
        let path = real.as_deref().unwrap_or(program.as_ref());
        let mut command = Command::new(path).args(words).directory(".");
        for (variable, value) in rust_variables(&arguments.command) {
            command = command.path_variable(variable, value);
        }
        if let Some(runner) = runner {
            // A path such as `.venv/bin/pytest` stands for its environment, which need not be active.
            let tools = path.parent().and_then(|directory| directory.canonicalize().ok());
            command = with_runner(command, runner, tools.as_deref());

            // A command that names its files below `/data` needs the copy there.
            if !words.iter().chain(&arguments.env).any(|word| names_root(word)) {
                command = command.in_place(".");
            }
        }

        let job = prepare(command, arguments)?;
        Ok(Self { runner, programs: vec![Program { name: None, job }], _scratch: None })
    }

    fn of_build(arguments: &Exec, runner: Runner, mut build: Build) -> Result<Self, String> {
        if build.programs.is_empty() {
            return Err(format!("the build has no test program: {NO_TEST}"));
        }

        let names = || build.programs.iter().map(|(name, _)| name.as_str());
        match &arguments.only {
            Some(only) if names().all(|name| name != only) => {
                return Err(format!("--only: {}", unknown("test program", only, names())));
            }
            Some(only) => build.programs.retain(|(name, _)| name == only),
            None if arguments.stalls.is_some() && build.programs.len() > 1 => {
                let names: Vec<_> = names().collect();
                return Err(format!(
                    "a file of stalls belongs to one test program, so add --only with one of: {}",
                    names.join(", ")
                ));
            }
            None => {}
        }

        let of_rust = rust_variables(&arguments.command);
        let mut programs = Vec::new();
        for (name, built) in build.programs {
            let command = Command::new(built.executable).args(built.arguments).directory(".");
            let mut command = with_runner(command.in_place(built.directory), runner, None);
            for (variable, value) in built.variables {
                command = command.path_variable(variable, value);
            }
            for (variable, value) in &of_rust {
                command = command.path_variable(*variable, value.clone());
            }
            programs.push(Program { name: Some(name), job: prepare(command, arguments)? });
        }
        Ok(Self { runner: Some(runner), programs, _scratch: Some(build.scratch) })
    }

    /// Returns the cause of an ending that is no verdict on the tests.
    pub(super) fn obstacle(&self, ending: &Ending) -> Option<&'static str> {
        self.runner?.obstacle(ending)
    }

    pub(super) fn exit_code(&self, ending: &Ending) -> u8 {
        self.runner.map_or(ending.exit_code(), |runner| runner.exit_code(ending))
    }
}

fn image_settings(reference: &str, arguments: &Exec) -> Result<Settings, String> {
    let mounts = arguments.mount.iter().map(|text| parse_mount(text)).collect::<Result<_, _>>()?;
    Ok(Settings {
        entrypoint: arguments.entrypoint.clone().map(|program| vec![program]),
        user: arguments.user.clone(),
        directory: arguments.workdir.clone(),
        mounts,
        excluded: Path::new(SAVE_DIRECTORY).canonicalize().into_iter().collect(),
        ..Settings::new(Sources::new(Path::new(""), None).find(reference)?)
    })
}

/// Returns the runner that a container starts. Without a command of the user's, that of the image applies.
fn runner_in_image(settings: &Settings, command: &[String]) -> Option<Runner> {
    let (entrypoint, default_command) = settings.default_words();
    let command = if command.is_empty() { default_command } else { command };
    let runner_of = |words: &[String]| {
        let (program, arguments) = words.split_first()?;
        Runner::of(program, arguments)
    };

    // An entrypoint that is not a runner is usually a wrapper, which executes the command.
    runner_of(&[entrypoint, command].concat()).or_else(|| runner_of(command))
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

fn with_runner(mut command: Command, runner: Runner, tools: Option<&Path>) -> Command {
    for (name, value) in runner.variables(tools) {
        command = command.path_variable(name, value);
    }
    command
}

/// Applies the flags to a command, and prepares it.
fn prepare(mut command: Command, arguments: &Exec) -> Result<Arc<Job>, String> {
    for variable in &arguments.env {
        command = match variable.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => {
                let value =
                    env::var(variable).map_err(|error| format!("--env {variable}: {error}"));
                command.env(variable, value?)
            }
        };
    }
    for path in &arguments.read_only {
        command = command.read_only(path);
    }
    if arguments.no_breakpoints {
        command = command.without_breakpoints();
    }
    if let Some(limit) = arguments.timeout {
        command = command.timeout(limit);
    }
    if let Some(bytes) = arguments.disk {
        command = command.disk(bytes);
    }
    if let Some(bytes) = arguments.memory {
        command = command.memory(bytes);
    }

    let job = command.prepare()?;
    if let Some(cause) = &job.copy_failure {
        remark(&format!("{cause}; the command runs in place, and its changes stay in memory"));
    }
    Ok(Arc::new(job))
}
