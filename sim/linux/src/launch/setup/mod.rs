//! The set-up of a node's disk, which runs once for all runs of a date.
//!
//! It has a machine and a seed of its own, and every run starts from a copy of its result. So a run has the same event log
//! whether that copy is new or comes from the cache.

mod cache;
mod changes;
mod first_start;
mod limits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use harness::guest::{HostReads, LoneMachine, Machine, Volume};
use sim_image::{container::Storage, host::file_tree::FileTree};
use xxhash_rust::xxh3::xxh3_64;

use self::{
    cache::{Cache, PreparedDisk, Reports},
    changes::Changes,
    first_start::{FirstStart, is_trial, keeps_first_start},
    limits::{REAL_TIME_LIMIT, TIME_LIMIT},
};
use super::{
    assertions::{Catalog, cut_off},
    node_command::NodeCommand,
    placeholders::View,
    program_log::ProgramLog,
    recipe::Recipe,
    target::Supervisor,
};
use crate::supervision::{Exit, Launch, Lookups, resources::remedy};

const MAX_SDK_BYTES: usize = 16 << 20;

/// The prepared disks of a role.
pub struct Disks {
    /// By a hash of their nodes, their clusters and the times of their set-ups.
    prepared: Mutex<BTreeMap<u64, Result<Arc<PreparedDisk>, String>>>,
    /// Whether the last node of the cluster only explores the others. They then get the disks of the runs without that node.
    has_explorer: bool,
}

impl Disks {
    pub fn new(has_explorer: bool) -> Self {
        Self { prepared: Mutex::default(), has_explorer }
    }

    /// Fills the new volume of a node, and returns the lines that its set-up has written for an SDK.
    pub fn install(
        &self,
        recipe: &Recipe,
        mut view: View<'_>,
        machine: &mut Machine<'_>,
    ) -> Result<Vec<String>, String> {
        if self.has_explorer {
            view.hosts = &view.hosts[..view.hosts.len() - 1];
            view.roles = &view.roles[..view.roles.len() - 1];
        }

        // A client may fail only beside the slow first start of its server, which the rehearsal must show.
        let is_postponed = is_trial(recipe) && machine.is_rehearsal() && !self.has_explorer;
        if recipe.setup.is_empty() && !keeps_first_start(recipe) || is_postponed {
            return recipe.install(machine.volume(), view).map(|()| Vec::new());
        }

        let disk = machine.without_watchdog(|| {
            let inputs = (view.node, view.hosts, view.roles, machine.preceding_time(TIME_LIMIT));
            let node = xxh3_64(format!("{inputs:?}").as_bytes());
            let mut disks = self.prepared.lock().unwrap_or_else(PoisonError::into_inner);
            disks
                .entry(node)
                .or_insert_with(|| load_or_prepare(recipe, view, machine).map(Arc::new))
                .clone()
        })?;

        for gap in &disk.reports.gaps {
            machine.not_checked(&format!("in its set-up, {gap}"));
        }
        if let Some(reads) = machine.host_reads() {
            for path in disk.host_files() {
                reads.add_file(&recipe.aliases.shown(path));
            }
        }

        let volume = machine.volume();
        match &recipe.container {
            Some(container) => recipe.install_image(volume, container),
            None => recipe.limit_disk(volume),
        }
        disk.changes.install(&disk.tree, volume)?;
        Ok(disk.reports.sdk_lines.clone())
    }
}

fn load_or_prepare(
    recipe: &Recipe,
    view: View<'_>,
    node: &Machine<'_>,
) -> Result<PreparedDisk, String> {
    // A change to the role's other commands must not cost a new set-up.
    let mut recipe = Recipe { commands: recipe.setup.clone(), ..recipe.clone() };
    if !keeps_first_start(&recipe) {
        recipe.executable = None;
        recipe.arguments.clear();
    }
    let recipe = &recipe;

    let name = &view.hosts[view.node as usize - 1];
    let mut launch = recipe.launch(view, xxh3_64(name.as_bytes()), false)?;
    let inputs = (
        &recipe.setup,
        view.node,
        view.hosts,
        view.roles,
        node.preceding_time(TIME_LIMIT),
        &launch.read_only,
        &launch.aliases,
        recipe.accepts_assertions,
        keeps_first_start(recipe).then_some((&recipe.readiness, recipe.start_limit)),
    );
    let cache = Cache::open(recipe.fingerprint(&inputs));
    if let Some(disk) = cache.as_ref().and_then(Cache::load) {
        return Ok(disk);
    }

    node.announce_set_up();
    let loops = launch.wait_loops.clone();
    let disk = match loops.attempt(|| prepare(recipe, view, &mut launch, node)) {
        Err(_) if is_trial(recipe) => unprepared(recipe, view, node, Vec::new())?,
        disk => disk?,
    };

    // A cache that cannot be written only costs time.
    if let Some(cache) = cache {
        let _ = cache.store(&disk);
    }
    Ok(disk)
}

/// Runs the steps in turn on one machine, so that one can use a server that another has started.
fn prepare(
    recipe: &Recipe,
    view: View<'_>,
    launch: &mut Launch,
    node: &Machine<'_>,
) -> Result<PreparedDisk, String> {
    let mut mounts = recipe.container.iter().flat_map(|container| &container.mounts);
    if mounts.any(|mount| matches!(mount.storage, Storage::Shared(_))) {
        return Err("a set-up runs alone, so its role cannot have a shared volume".into());
    }

    let mut host = LoneMachine::preceding(node, launch.seed, TIME_LIMIT);
    let volume = host.machine().volume().clone();
    recipe.install(&volume, view)?;

    let lookups = Lookups::default();
    launch.lookups = Some(lookups.clone());
    launch.cpu_account = node.cpu_account();
    launch.host_reads = Some(HostReads::default());
    let mut supervisor =
        Supervisor::start(launch, volume.clone(), host.machine().network().clone())
            .map_err(|violation| violation.what)?;

    let mut reports = Reports::default();
    if keeps_first_start(recipe) {
        let mut start = FirstStart {
            recipe,
            host: &mut host,
            supervisor: &mut supervisor,
            node,
            log: ProgramLog::default(),
            began: Instant::now(),
            calls: 0,
        };
        if let Err(what) = start.run() {
            // A trial is not the user's request, so its failure is no news.
            let gap = format!("is left to each run, because the container {what} (`initialize`)");
            let gaps = if is_trial(recipe) { Vec::new() } else { vec![gap] };
            return unprepared(recipe, view, node, gaps);
        }
    }

    for (number, step) in (1..).zip(&recipe.setup) {
        let subject = format!("set-up step {number}, `{}`,", step.name());
        let mut command =
            NodeCommand::start(step, Vec::new(), recipe, &host.machine(), &mut supervisor)
                .map_err(|error| format!("{subject} cannot start: {error}"))?;

        let show = |elapsed, line: Option<&str>| node.show_set_up(number, elapsed, line);
        if let Err(what) = run_to_end(&mut command, &mut host, &mut supervisor, &mut reports, show)
        {
            command.kill(&mut supervisor, &host.machine());
            return Err(format!("{subject} {what}. {}", command.log.ending()));
        }
    }

    supervisor.flush_mappings();
    if let Some(error) = volume.overflow() {
        return Err(format!("its set-up fills its disk: {error}. {}", remedy("disk", false)));
    }

    let (tree, changes) = capture(recipe, &volume)?;
    Ok(PreparedDisk::new(tree, changes, reports, lookups.take()))
}

fn capture(recipe: &Recipe, volume: &Volume) -> Result<(FileTree, Changes), String> {
    let captured = match &recipe.container {
        Some(container) => Changes::capture(volume, &container.root),
        None => FileTree::capture_where(volume, |_, _| true).map(|it| (it, Changes::default())),
    };
    captured.map_err(|error| format!("cannot copy the disk of its set-up: {error}"))
}

/// Returns the disk of a container whose first start has failed alone. It may well succeed among the others.
fn unprepared(
    recipe: &Recipe,
    view: View<'_>,
    node: &Machine<'_>,
    gaps: Vec<String>,
) -> Result<PreparedDisk, String> {
    let mut host = LoneMachine::preceding(node, 0, TIME_LIMIT);
    let volume = host.machine().volume().clone();
    recipe.install(&volume, view)?;

    let (tree, changes) = capture(recipe, &volume)?;
    let reports = Reports { gaps, sdk_lines: Vec::new() };
    Ok(PreparedDisk::new(tree, changes, reports, BTreeSet::new()))
}

fn run_to_end(
    command: &mut NodeCommand,
    host: &mut LoneMachine,
    supervisor: &mut Supervisor,
    reports: &mut Reports,
    show: impl Fn(Duration, Option<&str>),
) -> Result<(), String> {
    let began = Instant::now();
    let catalog = Catalog::default();
    let mut sdk_bytes = 0;
    show(host.machine().uptime(), None);
    let mut reached_limit = None;

    while began.elapsed() < REAL_TIME_LIMIT {
        let mut machine = host.machine();
        let step = supervisor.run(machine.uptime(), machine.now(), false);
        reports.gaps.extend(step.gaps);
        show(machine.uptime(), command.take_lines(&machine).last().map(String::as_str));
        reached_limit = reached_limit.or(step.reached_limit);

        for line in step.sdk_lines {
            catalog
                .read(&line, "its node", &mut machine)
                .map_err(|violation| format!("violates {violation}"))?;
            sdk_bytes += line.len();
            if sdk_bytes > MAX_SDK_BYTES {
                return Err(format!(
                    "has written more than {} MiB of assertions",
                    MAX_SDK_BYTES >> 20
                ));
            }
            reports.sdk_lines.push(String::from_utf8_lossy(&line).into());
        }

        if let Some(line) = step.cut_sdk_line {
            return Err(format!("violates {}", cut_off(&line, "its node")));
        }

        match (step.failure, command.exit()) {
            (Some(failure), _) => return Err(failure.what),
            (None, Some(Exit::Code(0))) => return Ok(()),
            (None, Some(exit)) => {
                let cause = reached_limit.map(|limit| format!(" after it {limit}"));
                return Err(format!("{exit}{}", cause.unwrap_or_default()));
            }
            (None, None) => {}
        }

        let uptime = host.advance(step.deadline).map_err(|limit| limit.what)?;
        if uptime.is_none_or(|uptime| uptime > TIME_LIMIT) {
            return Err(format!(
                "has not ended within {TIME_LIMIT:?} of simulated time. A command that needs another node must be a job"
            ));
        }
    }
    Err(format!("has not ended within {REAL_TIME_LIMIT:?} of real time"))
}
