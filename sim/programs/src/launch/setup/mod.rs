//! The set-up of a node's disk, which runs once for all runs.
//!
//! It has a machine and a seed of its own, and every run starts from a copy of its result. So a run has the same event log
//! whether that copy is new or comes from the cache.

mod cache;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use harness::guest::{HostReads, LoneMachine, Machine};
use xxhash_rust::xxh3::xxh3_64;

use self::cache::{Cache, PreparedDisk, Reports};
use super::{
    assertions::{Catalog, cut_off},
    node_command::NodeCommand,
    placeholders::View,
    recipe::Recipe,
    target::Supervisor,
};
use crate::{
    host::file_tree::FileTree,
    supervision::{Exit, Launch, Lookups, resources::remedy},
};

/// The simulated time within which all steps must end. They end before any run begins, so no clock goes back.
const TIME_LIMIT: Duration = Duration::from_secs(300);

/// The real time after which a step that keeps busy counts as endless.
const REAL_TIME_LIMIT: Duration = Duration::from_secs(600);

const MAX_SDK_BYTES: usize = 16 << 20;

/// The prepared disks of a role, by a hash of their nodes and clusters.
#[derive(Default)]
pub(crate) struct Disks(Mutex<BTreeMap<u64, Result<Arc<PreparedDisk>, String>>>);

impl Disks {
    /// Fills the new volume of a node, and returns the lines that its set-up has written for an SDK.
    pub(crate) fn install(
        &self,
        recipe: &Recipe,
        view: View<'_>,
        machine: &mut Machine<'_>,
    ) -> Result<Vec<String>, String> {
        if recipe.setup.is_empty() {
            return recipe.install(machine.volume(), view).map(|()| Vec::new());
        }

        let disk = machine.without_watchdog(|| {
            let node = xxh3_64(format!("{:?}", (view.node, view.hosts, view.roles)).as_bytes());
            let mut disks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            disks
                .entry(node)
                .or_insert_with(|| load_or_prepare(recipe, view, machine).map(Arc::new))
                .clone()
        })?;

        for gap in &disk.reports.gaps {
            machine.not_checked(&format!("its set-up {gap}"));
        }
        if let Some(reads) = machine.host_reads() {
            for path in disk.host_files() {
                reads.add_file(path);
            }
        }
        recipe.limit_disk(machine.volume());
        disk.tree.install(machine.volume(), "")?;
        Ok(disk.reports.sdk_lines.clone())
    }
}

fn load_or_prepare(
    recipe: &Recipe,
    view: View<'_>,
    node: &Machine<'_>,
) -> Result<PreparedDisk, String> {
    // A change to the role's other commands must not cost a new set-up.
    let recipe = &Recipe {
        executable: None,
        arguments: Vec::new(),
        commands: recipe.setup.clone(),
        ..recipe.clone()
    };

    let name = &view.hosts[view.node as usize - 1];
    let mut launch = recipe.launch(view, xxh3_64(name.as_bytes()), false)?;
    let inputs = (
        &recipe.setup,
        view.node,
        view.hosts,
        view.roles,
        &launch.read_only,
        recipe.accepts_assertions,
    );
    let cache = Cache::open(recipe.fingerprint(&inputs));
    if let Some(disk) = cache.as_ref().and_then(Cache::load) {
        return Ok(disk);
    }

    node.announce_set_up();
    let loops = launch.wait_loops.clone();
    let disk = loops.attempt(|| prepare(recipe, view, &mut launch, node))?;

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

    let tree = FileTree::capture(&volume)
        .map_err(|error| format!("cannot copy the disk of its set-up: {error}"))?;
    Ok(PreparedDisk::new(tree, reports, lookups.take()))
}

fn run_to_end(
    command: &mut NodeCommand,
    host: &mut LoneMachine,
    supervisor: &mut Supervisor,
    reports: &mut Reports,
    show: impl Fn(Duration, Option<&str>),
) -> Result<(), String> {
    let began = std::time::Instant::now();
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
