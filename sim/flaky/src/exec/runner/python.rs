//! The parts that the runners of Python share.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use sim_image::host::executable::locate;
use sim_linux::supervision::watch::SUPPORT_DIRECTORY;

use super::{
    interface::{Abilities, Instrumentation, Invocation, Selection, Variable},
    report::PlugInReader,
};

/// A thread gets CPython's lock 5 ms after it has requested it, and then needs some time to run.
const TIME_SLICE: Duration = Duration::from_millis(8);
/// The directories in which projects keep their virtual environment.
const ENVIRONMENTS: [&str; 2] = [".venv", "venv"];
/// The number of a directory's entries among which tests are sought.
const MAX_ENTRIES: usize = 1_000;

/// The option `-m` of Python.
pub(super) struct ModuleOption<'a> {
    pub(super) module: &'a str,
    /// The options before it.
    pub(super) before: &'a [String],
    /// The module's own arguments.
    pub(super) after: &'a [String],
}

impl<'a> ModuleOption<'a> {
    fn among(arguments: &'a [String]) -> Option<Self> {
        let mut words = arguments.iter().map(String::as_str).enumerate();
        while let Some((start, word)) = words.next() {
            let (end, module) = match word {
                "-m" => words.next()?,
                "-W" | "-X" => {
                    words.next();
                    continue;
                }
                _ if word.starts_with("-m") => (start, &word[2..]),
                _ if word == "-c" || !word.starts_with('-') => return None,
                _ => continue,
            };
            return Some(Self {
                module,
                before: &arguments[..start],
                after: &arguments[end + 1..],
            });
        }
        None
    }

    /// Returns whether `-I` or `-E` makes Python ignore `PYTHONPATH`.
    fn ignores_variables(&self) -> bool {
        let groups = self.before.iter().filter_map(|word| word.strip_prefix('-'));
        // The rest of a group is the value of `-W` or `-X`.
        let mut letters = groups.filter_map(|group| group.split(['W', 'X']).next());
        letters.any(|letters| letters.contains(['I', 'E']))
    }
}

/// Returns the variables with which Python's tests find what they find in the user's shell.
pub(super) fn variables() -> Vec<(&'static str, String)> {
    // No later run would see the bytecode.
    let mut variables = vec![("PYTHONDONTWRITEBYTECODE", "1".into())];
    variables.extend(python_user_base().map(|path| ("PYTHONUSERBASE", path)));
    variables
}

/// Returns whether a command makes Python run a module.
pub(super) fn runs_module(name: &str, arguments: &[String], module: &str) -> bool {
    name.starts_with("python")
        && ModuleOption::among(arguments).is_some_and(|option| option.module == module)
}

/// Returns the option `-m` of a command that starts Python itself.
pub(super) fn module_option(invocation: &Invocation) -> Option<ModuleOption<'_>> {
    let name = Path::new(&invocation.program).file_name()?.to_str()?;
    ModuleOption::among(&invocation.arguments).filter(|_| name.starts_with("python"))
}

fn finds_plug_in(invocation: &Invocation) -> bool {
    module_option(invocation).is_none_or(|option| !option.ignores_variables())
}

pub(super) fn abilities(invocation: &Invocation) -> Abilities {
    let has_plug_in = finds_plug_in(invocation);
    Abilities {
        reports_begin: has_plug_in,
        selects: has_plug_in,
        shuffles: has_plug_in,
        time_slice: TIME_SLICE,
        ..Abilities::default()
    }
}

/// Makes a plug-in importable. `arguments` load it, and `modules` has the names and the texts of its files.
pub(super) fn instrument(
    invocation: &Invocation,
    selection: &Selection,
    arguments: Vec<String>,
    modules: &[(&'static str, &str)],
) -> Option<Instrumentation> {
    let search_path =
        Variable { name: "PYTHONPATH", value: SUPPORT_DIRECTORY.into(), separator: Some(':') };
    let mut files = vec![
        ("orrery_sim_events.py", include_str!("orrery_sim_events.py").into()),
        ("selection.json", selection.to_json()),
    ];
    files.extend(modules.iter().map(|(name, text)| (*name, text.as_bytes().to_vec())));

    finds_plug_in(invocation).then(|| Instrumentation {
        arguments,
        variables: vec![search_path],
        files,
        report_path: None,
        reader: Box::new(PlugInReader),
    })
}

/// Returns the relative path of a program in the project's own virtual environment.
fn in_environment(project: &Path, program: &str) -> Option<PathBuf> {
    let mut paths = ENVIRONMENTS.iter().map(|name| Path::new(name).join("bin").join(program));
    paths.find(|path| project.join(path).is_file())
}

/// Returns the words that start a program among the project's dependencies.
pub(super) fn project_program(project: &Path, program: &str) -> Option<Vec<String>> {
    let through = |tool: &str| vec![tool.into(), "run".into(), program.into()];
    let has =
        |lock: &str, tool: &str| project.join(lock).is_file() && locate(tool.as_ref()).is_ok();

    if has("uv.lock", "uv") {
        return Some(through("uv"));
    }
    if let Some(path) = in_environment(project, program) {
        return Some(vec![path.to_string_lossy().into_owned()]);
    }
    has("poetry.lock", "poetry").then(|| through("poetry"))
}

/// Returns the files of tests at the top of a project and in its directories of tests, up to [`MAX_ENTRIES`] of each directory.
pub(super) fn test_files(project: &Path) -> Vec<PathBuf> {
    let mut pending = vec![project.to_owned()];
    for directory in ["tests", "test"].map(|name| project.join(name)) {
        pending.extend(entries_of(&directory).filter(|path| path.is_dir()));
        pending.push(directory);
    }

    let is_test = |name: &str| {
        name.starts_with("test") && name.ends_with(".py") || name.ends_with("_test.py")
    };
    let paths = pending.iter().flat_map(|directory| entries_of(directory));
    let mut files = Vec::from_iter(
        paths.filter(|path| path.file_name().and_then(OsStr::to_str).is_some_and(is_test)),
    );
    files.sort();
    files
}

fn entries_of(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.take(MAX_ENTRIES).map(|entry| entry.path())
}

/// Returns where `pip install --user` has put packages. Python would look for them in the node's own home.
fn python_user_base() -> Option<String> {
    let base = match env::var_os("PYTHONUSERBASE") {
        Some(base) => base.into(),
        None => env::home_dir()?.join(".local"),
    };
    base.to_str().filter(|_| base.join("lib").is_dir()).map(str::to_owned)
}
