//! The builder of a command.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use harness::{Date, guest::ROOT};
use sim_image::{
    container::Settings,
    host::{
        aliases::Aliases,
        directory_copy::{DirectoryCopy, Source, canonical},
        executable::Executable,
    },
    source::Sources,
};
use sim_linux::launch::{placeholders::literal, recipe::Recipe, target::UNSUPPORTED};

use super::{
    job::{CopiedProgram, Job},
    project::Project,
    schedule::DEFAULT_MAX_DELAY,
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3_600);
const MAX_TIMEOUT_DAYS: u64 = 365;

/// A command, with its environment, its input and its directory. Its texts have no placeholders.
#[derive(Clone, Debug)]
#[must_use = "a command does nothing until it is run"]
pub struct Command {
    program: PathBuf,
    /// With this, it runs in an image, unless that has not been found.
    image: Option<Result<Settings, String>>,
    recipe: Recipe,
    /// The variables that may hold paths of the host. Those of the recipe take precedence.
    path_variables: BTreeMap<String, String>,
    pub(crate) input: Arc<[u8]>,
    directory: Option<PathBuf>,
    read_only: Vec<PathBuf>,
    /// Where it starts, if it is to run in place.
    in_place_start: Option<PathBuf>,
    timeout: Duration,
    pub(crate) date: Option<Date>,
    pub(crate) max_delay: Duration,
}

impl Command {
    /// Describes the program with a name in `PATH`, or at a path. A relative path starts at the [`directory`](Self::directory),
    /// if there is one.
    pub fn new(program: impl AsRef<Path>) -> Self {
        Self {
            program: program.as_ref().into(),
            image: None,
            recipe: Recipe::default(),
            path_variables: BTreeMap::new(),
            input: Arc::default(),
            directory: None,
            read_only: Vec::new(),
            in_place_start: None,
            timeout: DEFAULT_TIMEOUT,
            date: None,
            max_delay: DEFAULT_MAX_DELAY,
        }
    }

    /// Describes the program of an image, as `Program::image` does. Arguments replace its command.
    pub fn image(reference: &str) -> Self {
        Self::of_image(Sources::new(Path::new(""), None).find(reference).map(Settings::new))
    }

    pub(crate) fn of_image(settings: Result<Settings, String>) -> Self {
        Self { image: Some(settings), ..Self::new("") }
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl Into<String>) -> Self {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item: Into<String>>) -> Self {
        self.recipe.arguments.extend(arguments.into_iter().map(|text| literal(&text.into())));
        self
    }

    /// Sets a variable. A command inherits none, and has only `HOME`, `LANG`, `PATH`, `TZ` and `USER` by default.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.recipe.environment.insert(name.into(), literal(&value.into()));
        self
    }

    /// Sets a variable of a test runner. The command sees the paths in it at their aliases.
    pub(crate) fn path_variable(mut self, name: impl Into<String>, value: String) -> Self {
        self.path_variables.insert(name.into(), value);
        self
    }

    /// Sets its standard input. Default: empty.
    pub fn input(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.input = bytes.into().into();
        self
    }

    /// Starts it in a copy of a directory. Default: an empty directory.
    ///
    /// `.git`, `node_modules`, virtual environments and build directories with a `CACHEDIR.TAG` are
    /// [read-only](Self::read_only). Hidden directories with that tag are left out.
    ///
    /// A directory of more than 3,000 entries or 128 MiB is not copied. The command then runs in the directory itself, where
    /// each change goes to a copy of the file in memory.
    pub fn directory(mut self, path: impl AsRef<Path>) -> Self {
        self.directory = Some(path.as_ref().into());
        self
    }

    /// Replaces a path within the directory by a link to the original, which can only be read, and may have any size.
    pub fn read_only(mut self, path: impl AsRef<Path>) -> Self {
        self.read_only.push(path.as_ref().into());
        self
    }

    /// Runs it in its directory itself, from `start`, which is absolute or relative to that.
    pub(crate) fn in_place(mut self, start: impl AsRef<Path>) -> Self {
        self.in_place_start = Some(start.as_ref().into());
        self
    }

    /// Sets the simulated time, at most 365 days, within which it must end. Default: one hour.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Sets the day on which its clock starts, at a time that the seed draws. A seed repeats its run only on the same date, which
    /// each [`Output`](super::Output) has.
    ///
    /// Default: the date in `ORRERY_SIM_DATE`, or else [tomorrow](Date::tomorrow).
    pub fn date(mut self, date: Date) -> Self {
        self.date = Some(date);
        self
    }

    /// Sets the longest time by which one seed in 16 makes a thread late. Zero turns that off. Default: two seconds.
    pub fn max_delay(mut self, limit: Duration) -> Self {
        self.max_delay = limit;
        self
    }

    /// Sets the data that its files may hold, in bytes, as `Program::disk` does.
    pub fn disk(mut self, bytes: u64) -> Self {
        self.recipe.resources.disk_bytes = Some(bytes);
        self
    }

    /// Sets the memory that it sees and may touch, in bytes, as `Program::memory` does.
    pub fn memory(mut self, bytes: u64) -> Self {
        self.recipe.resources.memory_bytes = Some(bytes);
        self
    }

    /// Keeps breakpoints out of its code, for a program that reads or copies that. Its threads then stall only after system calls.
    pub fn without_breakpoints(mut self) -> Self {
        self.recipe.refuses_breakpoints = true;
        self
    }

    /// Checks the options, finds the program, and reads the directory.
    pub(crate) fn prepare(&self) -> Result<Job, String> {
        if let Some(reason) = UNSUPPORTED {
            return Err(reason.into());
        }
        if self.timeout.is_zero() || self.timeout.as_secs() > MAX_TIMEOUT_DAYS * 86_400 {
            return Err(format!(
                "the timeout must be above 0, and at most {MAX_TIMEOUT_DAYS} days"
            ));
        }
        let mut names = self.recipe.environment.keys();
        if let Some(name) = names.find(|name| name.is_empty() || name.contains('=')) {
            return Err(format!("{name:?} is not the name of a variable"));
        }
        self.recipe.validate()?;

        let mut job = Job {
            recipe: self.recipe.clone(),
            copy: DirectoryCopy::default(),
            project: None,
            copied_program: None,
            timeout: self.timeout,
            copy_failure: None,
        };
        match &self.image {
            Some(_) if self.directory.is_some() || !self.read_only.is_empty() => {
                return Err("a command in an image has no `directory`".into());
            }
            Some(settings) => {
                let settings = settings.as_ref()?;
                let recipe = &mut job.recipe;
                recipe.build_container(settings)?;
                recipe.executable =
                    Some(recipe.apply_entrypoint(settings, !recipe.arguments.is_empty())?);
            }
            None => self.add_host_program(&mut job)?,
        }
        Ok(job)
    }

    fn add_host_program(&self, job: &mut Job) -> Result<(), String> {
        let is_relative_path = self.program.is_relative() && self.program.components().count() > 1;
        let base = self.directory.as_ref().filter(|_| is_relative_path);
        let on_host = base.map_or_else(|| self.program.clone(), |base| base.join(&self.program));
        let executable = Executable::find(&on_host)?.path;

        let aliases = Aliases::around(self.directory.as_deref().unwrap_or(".".as_ref()));
        let aliases = aliases.with_outputs_of(executable.as_ref()).with_rust(&self.path_variables);
        job.recipe.aliases = Arc::new(aliases);
        for (name, paths) in &self.path_variables {
            let value = literal(&job.recipe.aliases.shown_list(paths));
            job.recipe.environment.entry(name.clone()).or_insert(value);
        }

        job.recipe.executable = Some(executable.clone());
        match &self.directory {
            Some(directory) => self.add_directory(job, directory, executable.as_ref())?,
            None if self.read_only.is_empty() => {}
            None => return Err("`read_only` needs a `directory`".into()),
        }

        let is_below = self.program.components().all(|part| part != Component::ParentDir);
        if base.is_some() && is_below && job.project.is_none() {
            self.run_from_copy(job, executable);
        }
        Ok(())
    }

    /// Gives a job its directory: in place or as a copy, whichever is wanted, or else the other.
    fn add_directory(
        &self,
        job: &mut Job,
        directory: &Path,
        executable: &Path,
    ) -> Result<(), String> {
        let source = Source::resolve(directory, &self.read_only)?;
        let start = match &self.in_place_start {
            Some(start) => canonical(&source.root.join(start))?,
            None => source.root.clone(),
        };

        if self.in_place_start.is_some() {
            match Project::around(&source, &start, executable) {
                Ok(project) => {
                    job.project = Some(project);
                    return Ok(());
                }
                // A copy starts only at its top.
                Err(cause) if start != source.root => return Err(cause),
                Err(_) => {}
            }
        }

        match DirectoryCopy::of(&source, &job.recipe.aliases) {
            Ok(copy) => job.copy = copy,
            Err(error) => {
                job.copy_failure = Some(error.to_string());
                let project = Project::around(&source, &start, executable);
                job.project = Some(project.map_err(|_| error.with_advice())?);
            }
        }
        Ok(())
    }

    /// Makes a job run the copy of its program, because that finds its neighbors by its own path.
    fn run_from_copy(&self, job: &mut Job, original: String) {
        let name = self.program.to_string_lossy().into_owned();

        // The real kernel starts a node's first program, and would look for a script among the host's files.
        if is_script(&original) {
            let launcher = ["-c", r#"exec "$0" "$@""#, &name].map(literal);
            job.recipe.arguments.splice(..0, launcher);
            job.recipe.executable = Some("/bin/sh".into());
        } else {
            job.recipe.executable = Some(format!("{ROOT}/{name}"));
            job.copied_program = Some(CopiedProgram { name, original });
        }
    }
}

fn is_script(path: &str) -> bool {
    let mut start = [0; 2];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}
