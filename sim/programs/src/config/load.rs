//! Reads the file, and builds its simulation.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use harness::{Roles, Sim, arguments::Invocation};
use sim_history::operations::{
    Bank, ConditionalKeyValue, Counter, GrowOnlySet, KeyValue, Lock, Register,
    RegisterTransactions, Transactions, UniqueIds,
    choice::{Choice, WorkloadName},
};
use sim_image::{host::aliases::Aliases, source::Sources, text};

use super::{
    client::{add_cluster, add_cluster_without_workload},
    compose::{Inputs, Project, overrides::with_override},
    error::Mistake,
    operations::own_operations,
    options,
    program::{Base, NO_IMAGES},
    schema::{File, Paths, Workload},
    web,
};
use crate::web::exploration::{Exploration, Findings};

const MAX_MEBIBYTES: u64 = 1;
/// The directory, beside a file, below which its failures are saved by default.
const REGRESSIONS: &str = "regressions";
/// The maximum number of keys or accounts. One final read has them all.
const MAX_KEYS: u32 = 1_000_000;

const NO_CHECKER: &str =
    "the options of a checker need a built-in workload in `name`; a [[check]] has `within`";

/// The test that a file describes, and the limits of its sweep, which the command line may override.
pub(crate) struct Loaded {
    /// Its simulation, or that of its exploration if it has one.
    sim: Sim<Roles>,
    exploration: Option<Arc<Exploration>>,
    source: Source,
    pub(crate) time: Option<Duration>,
    pub(crate) seeds: Option<u64>,
}

/// A file that has been read, with all that its keys refer to.
struct Source {
    path: PathBuf,
    text: String,
    file: File,
    base: Base,
}

impl Source {
    /// Builds a simulation, whose roles and workload `add` gives it.
    fn simulation(
        &self,
        add: impl FnOnce(Sim<Roles>, &File, &Base) -> Result<Sim<Roles>, Mistake>,
    ) -> Result<Sim<Roles>, String> {
        let Self { path, text, file, base } = self;
        let sim = add(crate::program::cluster().described_by_file(), file, base);
        let sim = options::apply(sim.map_err(|mistake| mistake.describe(path, text))?, file);

        // The path stays relative, because the commands that a failure prints contain it.
        let default = || Path::new(REGRESSIONS).join(path.file_stem().unwrap_or_default());
        let directory = file.directory.clone().unwrap_or_else(default);
        Ok(sim.directory(path.parent().unwrap_or(path).join(directory)))
    }
}

impl Loaded {
    /// Runs the exploration of its web load, if it has one.
    pub(crate) fn explore(&self, invocation: &Invocation) -> Result<Option<Findings>, String> {
        let explore = |exploration| web::explore(self.sim.clone(), exploration, invocation);
        self.exploration.as_deref().map(explore).transpose()
    }

    /// Returns its simulation, for the result of [`explore`](Self::explore). A cluster that has failed there fails each command.
    pub(crate) fn into_sim(
        mut self,
        explored: &Result<Option<Findings>, String>,
    ) -> Result<Sim<Roles>, String> {
        let mut omissions = self.source.base.project.omissions.clone();
        omissions.extend(explored.iter().flatten().flat_map(Findings::omissions));

        let sim = match explored {
            Err(cause) => Ok(self.sim.with_mistake(cause.clone())),
            Ok(Some(findings)) if !findings.apis.is_empty() => self
                .source
                .simulation(|sim, file, base| web::add_loaded_cluster(sim, file, base, findings)),
            Ok(findings) if self.exploration.is_some() => {
                self.source.base.project.gaps.splice(..0, findings.iter().flat_map(Findings::gaps));
                self.source.simulation(add_without_web_load)
            }
            Ok(_) => Ok(self.sim),
        };
        Ok(sim?.with_omissions(omissions))
    }
}

/// Loads a file. An error names the line of the mistake. A compose file stands for a test that only names it.
///
/// `exit_code_from` replaces the key of that name.
pub(crate) fn load(path: &Path, exit_code_from: Option<&str>) -> Result<Loaded, String> {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let text = if extension == "yaml" || extension == "yml" {
        test_of(path)
    } else {
        text::file::read(path, MAX_MEBIBYTES)?
    };
    parse(path, &text, true, exit_code_from)
}

/// Loads a compose file, whatever its extension.
pub(crate) fn load_compose(path: &Path) -> Result<Loaded, String> {
    parse(path, &test_of(path), true, None)
}

/// Returns the text of the test that only names a compose file.
fn test_of(compose: &Path) -> String {
    let name = compose.file_name().unwrap_or_default().to_string_lossy();
    format!("compose = {}", serde_json::Value::from(name))
}

/// Loads the text of the file `path`. It calls no tool, and so refuses images.
pub(crate) fn parse_without_images(path: &Path, text: &str) -> Result<Loaded, String> {
    parse(path, text, false, None)
}

fn parse(
    path: &Path,
    text: &str,
    allows_images: bool,
    exit_code_from: Option<&str>,
) -> Result<Loaded, String> {
    let describe = |mistake: Mistake| mistake.describe(path, text);
    let mut file: File = toml::from_str(text).map_err(Mistake::from).map_err(describe)?;
    file.exit_code_from = exit_code_from.map(String::from).or(file.exit_code_from);

    let base = base_of(path, &file, allows_images).map_err(Mistake::in_file).map_err(describe)?;
    let exploration = web::exploration(&file, &base).map_err(describe)?.map(Arc::new);

    let time = file.budget.time.map(|time| time.0);
    let seeds = file.budget.seeds;
    let source = Source { path: path.into(), text: text.into(), file, base };
    let sim = source.simulation(|sim, file, base| match &exploration {
        Some(exploration) => {
            check_keys_of_web_load(file)?;
            web::add_explored_cluster(sim, file, base, exploration)
        }
        None => add_without_web_load(sim, file, base),
    })?;
    Ok(Loaded { sim, exploration, source, time, seeds })
}

/// Checks the keys of a `[workload]` that only sets the options of a web load.
fn check_keys_of_web_load(file: &File) -> Result<(), Mistake> {
    let Some(table) = &file.workload else { return Ok(()) };
    choice(table.get_ref()).map(drop).map_err(|message| Mistake::at(table, message))
}

/// Finds what the keys of the file `path` refer to.
fn base_of(path: &Path, file: &File, allows_images: bool) -> Result<Base, String> {
    let absolute = std::path::absolute(path).map_err(|error| error.to_string())?;
    let directory = absolute.parent().unwrap_or(&absolute);
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.into());
    let relative = path.parent().unwrap_or(path);
    let sources = allows_images.then(|| Sources::new(relative, file.images.as_deref()));

    let saved = file.directory.as_deref().unwrap_or(REGRESSIONS.as_ref());
    let own_paths = [saved, &absolute].into_iter().chain(file.images.as_deref());
    let excluded: Vec<_> = own_paths.flat_map(|path| directory.join(path).canonicalize()).collect();

    let has_compose_keys = !file.without_services.is_empty()
        || file.test_template.is_some()
        || file.setup_complete.is_some();
    let project = match &file.compose {
        Some(paths) => Project::load(&Inputs {
            paths: match paths {
                Paths::One(path) => with_override(&relative.join(path)),
                Paths::Several(paths) => paths.iter().map(|path| relative.join(path)).collect(),
            },
            file,
            sources: sources.as_ref().ok_or(NO_IMAGES)?,
            excluded: &excluded,
        })?,
        None if file.role.is_empty() => return Err("missing key `role`, or else `compose`".into()),
        None if file.exit_code_from.is_some() => {
            return Err("`exit_code_from` needs `compose`".into());
        }
        None if has_compose_keys => {
            return Err(
                "`without_services`, `test_template` and `setup_complete` need `compose`".into()
            );
        }
        None => Project::default(),
    };

    // The first failure creates its directory, and must replay afterwards.
    let unlisted = Some(directory.join(saved)).filter(|path| has_only_results(path));
    let aliases = Arc::new(Aliases::around(&directory).with_unlisted(unlisted));
    Ok(Base { directory, aliases, sources, excluded, project })
}

/// Returns whether a directory has no file that a program might need.
fn has_only_results(directory: &Path) -> bool {
    let is_result = |path: &Path| {
        path.extension().is_some_and(|it| it == "ron" || it == "html")
            || path.ends_with(".gitignore")
    };
    let entries = directory.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).all(|path| path.is_dir() || is_result(&path))
}

fn add_without_web_load(sim: Sim<Roles>, file: &File, base: &Base) -> Result<Sim<Roles>, Mistake> {
    let sim = options::pace_commands(sim, file);
    let Some(table) = &file.workload else { return add_cluster_without_workload(sim, file, base) };
    let keys = table.get_ref();
    let Some(choice) = choice(keys).map_err(|message| Mistake::at(table, message))? else {
        if keys.converges_within.is_some() {
            return Err(Mistake::at(table, NO_CHECKER));
        }
        return match own_operations(table)? {
            Some(workload) => add_cluster(sim, file, base, workload),
            None => add_cluster_without_workload(sim, file, base),
        };
    };

    let is_conditional =
        keys.conditional_writes.unwrap_or(has_request(file, "cas") || has_request(file, "create"));
    let has_removes = keys.removes.unwrap_or(has_request(file, "remove"));

    let key_count = keys.keys.iter().map(|count| count.get());
    match choice.name {
        WorkloadName::Register => add_cluster(sim, file, base, Register::default()),
        WorkloadName::KeyValue if is_conditional => {
            add_cluster(sim, file, base, ConditionalKeyValue::default())
        }
        WorkloadName::KeyValue => add_cluster(sim, file, base, KeyValue::default()),
        WorkloadName::Counter => add_cluster(sim, file, base, Counter::default()),
        WorkloadName::Lock => add_cluster(sim, file, base, Lock::default()),
        WorkloadName::Set if has_removes => add_cluster(sim, file, base, choice.set()),
        WorkloadName::Set => add_cluster(sim, file, base, GrowOnlySet::from(choice.set())),
        WorkloadName::Log => add_cluster(sim, file, base, choice.log()),
        WorkloadName::Transactions => add_cluster(
            sim,
            file,
            base,
            key_count.fold(Transactions::new(choice.isolation()), Transactions::keys),
        ),
        WorkloadName::RegisterTransactions => add_cluster(
            sim,
            file,
            base,
            key_count
                .fold(RegisterTransactions::new(choice.isolation()), RegisterTransactions::keys),
        ),
        WorkloadName::Bank => add_cluster(
            sim,
            file,
            base,
            keys.accounts.into_iter().fold(choice.bank(), Bank::accounts),
        ),
        WorkloadName::UniqueIds => add_cluster(sim, file, base, UniqueIds::default()),
    }
}

/// Checks the keys of the workload, and returns the built-in one that they name, if any.
fn choice(keys: &Workload) -> Result<Option<Choice>, &'static str> {
    let Workload { name, isolation, stale_reads, duplicates, total, negative_balances, .. } = *keys;
    if keys.keys.is_some() && !name.is_some_and(WorkloadName::has_transactions) {
        return Err("only the workloads of transactions have a number of keys");
    }
    if keys.keys.is_some_and(|count| count.get() > MAX_KEYS) {
        return Err("there are at most 1,000,000 `keys`");
    }
    if keys.accounts.is_some_and(|count| {
        name != Some(WorkloadName::Bank) || !(2..=MAX_KEYS.into()).contains(&count)
    }) {
        return Err("only the workload `bank` has `accounts`, from 2 to 1,000,000");
    }
    if keys.conditional_writes.is_some() && name != Some(WorkloadName::KeyValue) {
        return Err("only the workload `key-value` has conditional writes");
    }
    if keys.removes.is_some() && name != Some(WorkloadName::Set) {
        return Err("only the workload `set` has removes");
    }

    if keys.operations.is_none() && !keys.final_reads.is_empty() {
        return Err("`final_reads` names some of [workload.operations]");
    }

    let Some(name) = name else {
        if isolation.is_some()
            || total.is_some()
            || stale_reads.or(duplicates).or(negative_balances).is_some()
        {
            return Err(NO_CHECKER);
        }
        return Ok(None);
    };
    if keys.operations.is_some() {
        return Err("a workload has either a `name` or its own `operations`");
    }

    let choice = Choice { name, isolation, stale_reads, duplicates, total, negative_balances };
    choice.validate().map(|()| Some(choice))
}

/// Returns whether the client has a template for an operation.
fn has_request(file: &File, operation: &str) -> bool {
    let Some(client) = file.client() else { return false };
    client.tool.as_ref().is_some_and(|tool| tool.get_ref().requests.contains_key(operation))
        || client.resp.as_ref().is_some_and(|resp| resp.get_ref().requests.contains_key(operation))
        || client.http.as_ref().is_some_and(|http| http.get_ref().requests.contains_key(operation))
}
