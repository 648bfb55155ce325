//! The command `replay`: the story of one run, and its files for the user's own tools.

use std::{
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde_json::json;
use sim_engine::{
    events::log::StoryEvent,
    input::scenario::Setup as _,
    platform::{
        exports::{Collected, Exports},
        tcp::capture::{SentPacket, capture},
    },
    run::Verdict,
    story::{
        self, omissions,
        timeline::{self, Moment},
    },
    util::{
        conclusion::Conclusion,
        text::{self, count, ms},
    },
};

use super::{
    arguments::ReplayArgs,
    debugging::PendingSession,
    outcome::{Outcome, Printed},
    simulation::Simulation,
};
use crate::{
    node::{
        adapter::Adapter,
        checks::{CONFIGURATION, micros},
        scenario::Plan,
    },
    runner::Runner,
    verdict::{
        drift,
        failure::{self, Failure, invalid},
    },
};

impl Simulation {
    pub(super) fn replay_command(
        &self,
        runner: &Runner,
        plan: &Plan,
        args: &ReplayArgs,
    ) -> Result<Outcome, Box<Failure>> {
        let topology = plan.cluster.layout().topology;
        let resolve = |name: &Option<String>| {
            name.as_ref().map(|name| topology.resolve(name)).transpose().map_err(invalid)
        };
        let traced = resolve(&args.calls)?;
        let nodes = resolve(&args.node)?;

        let verdict = runner.run_repeatably(plan)?;
        let log = verdict.text.as_deref().unwrap_or_default();
        let file = args.source.scenario.as_deref();
        let mut text =
            traced.map_or_else(String::new, |nodes| calls_of(&nodes, &topology.names(), log));
        let mut json = story::json::<Adapter>(plan, &verdict);
        let omitted = omissions::omitted(&verdict);
        json["omissions"] = json!(omitted);

        // A file asks for each of its parts. A seed asks only for its run, and draws faults that may find no occasion.
        let is_complete = file.is_none() || omitted.is_empty();
        let conclusion = Conclusion::of(verdict.violation.is_some(), is_complete, None);

        // The comparison with the saved run precedes the exports, which change the host's directories.
        let mistake = verdict.violation.as_ref().filter(|it| it.property == CONFIGURATION);
        if mistake.is_none() {
            text += &failure::story_of(plan, &verdict, file);
        }
        if conclusion == Conclusion::NoVerdict {
            let remedy = format!(
                "NO VERDICT, because the run lacks a part of its scenario. After a fix, keep the file among the saved failures: `{}` then tries that part in other runs. Otherwise edit the file.",
                self.checks.option("sweep", "orrery-sim run")
            );
            text += &text::wrapped(&remedy, failure::story_width(plan), 2);
        }
        if self.checks.run_settings().may_diverge && file.is_some() {
            let mut differences = drift::differences(plan, &verdict);
            differences.extend(drift::changed_programs(plan));
            json["differences"] = json!(differences);
        }

        let stop = stop_moment(args, plan, &verdict)?;
        let session =
            args.gdb.map(|_| PendingSession::new(args, plan, &verdict, nodes.clone(), stop));
        if args.has_exports() {
            let stop_us = stop.map(|moment| moment.at_us);
            let exports = Exports {
                files: args.files.clone(),
                cores: args.cores.clone(),
                nodes,
                stop_us,
                ..Exports::default()
            };
            let cores = self.export(runner, plan, args, exports, verdict.hash)?;

            text.extend(stop_us.map(|at| format!("stopped   before {} ms\n", ms(at))));
            text.extend(cores.iter().map(|command| format!("core      {command}\n")));
            if args.cores.is_some() && cores.is_empty() {
                text += "core      none: no such process is running at the end; try --stop-at\n";
            }
            json["cores"] = json!(cores);
        }

        if let Some(mistake) = mistake {
            if !text.is_empty() {
                text::print(text.trim_end()).map_err(invalid)?;
            }
            return Ok(Outcome::Failed(invalid(&mistake.what)).followed_by(session));
        }
        if let Some(path) = &args.html {
            failure::write(path, &timeline::html::<Adapter>(plan, &verdict))?;
        }
        if let Some(path) = &args.log {
            failure::write(path, log)?;
        }
        let printed = Printed { text: text.trim_end().into(), json, conclusion };
        Ok(Outcome::Printed(printed).followed_by(session))
    }

    /// Checks the flags of a replay, before any run.
    pub(super) fn validate_replay(
        &self,
        args: &ReplayArgs,
        is_json: bool,
    ) -> Result<(), Box<Failure>> {
        let ReplayArgs { source, html, log, files, logs, pcap, cores, .. } = args;

        let resolve =
            |path: &PathBuf| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        let paths = Vec::from_iter(
            [&source.scenario, pcap, html, log].into_iter().flatten().filter_map(resolve),
        );
        if (1..paths.len()).any(|index| paths[..index].contains(&paths[index])) {
            return Err(invalid("the scenario, --pcap, --html and --log each need their own file"));
        }

        if let Some(path) = pcap
            && path.is_file()
            && path.extension().is_none_or(|it| it != "pcap")
        {
            return Err(invalid(format!(
                "{} exists, and --pcap only replaces a file that ends in .pcap",
                path.display()
            )));
        }

        for (flag, directory) in [("--files", files), ("--logs", logs), ("--cores", cores)] {
            if let Some(directory) = directory.as_ref().filter(|it| it.symlink_metadata().is_ok()) {
                return Err(invalid(format!(
                    "{flag} needs a new directory, but {} exists",
                    directory.display()
                )));
            }
        }

        if let Some(port) = args.gdb {
            self.validate_debugger(port, is_json)?;
        }
        self.policy().validate_replay(args)?;
        if pcap.is_some() && (self.capture_format.is_none() || self.checks.has_hooks) {
            return Err(invalid("--pcap needs a cluster of programs, without hooks"));
        }
        Ok(())
    }

    /// Runs a plan again for its exports, and returns the commands that open its core files.
    fn export(
        &self,
        runner: &Runner,
        plan: &Plan,
        args: &ReplayArgs,
        exports: Exports,
        log_hash: u64,
    ) -> Result<Vec<String>, Box<Failure>> {
        let exports = Arc::new(exports);
        let mut exporting = plan.clone();
        exporting.cluster.checks.exports = Some(exports.clone());
        let verdict = runner.run(exporting, None, args.pcap.is_some());
        let Collected { logs, loopback, cores, file_error, .. } =
            std::mem::take(&mut *exports.collected());
        if let Some(error) = file_error {
            return Err(invalid(error));
        }

        // A stop cuts the log short, and a program may see the core file of another.
        let must_repeat = exports.stop_us.is_none() && exports.cores.is_none();
        if must_repeat && verdict.hash != log_hash {
            return Err(invalid(
                "the run that collects the exports differs from the replay, so discard them; if a file of the host has just changed, try again",
            ));
        }

        if let Some(directory) = &args.files {
            create_directory(directory)?;
        }
        if let Some(directory) = &args.logs {
            for (node, name) in (1..).zip(plan.cluster.layout().topology.names()) {
                failure::write(
                    &directory.join(format!("{name}.log")),
                    logs.get(&node).map_or(&[][..], Vec::as_slice),
                )?;
            }
        }
        if let Some((path, format)) = args.pcap.as_ref().zip(self.capture_format) {
            let packets = loopback.into_iter().chain(sent_packets(&verdict));
            failure::write(path, &format(&capture(packets.collect(), plan.cluster.start_us())))?;
        }

        if args.cores.is_some() && cores.is_empty() && exports.stop_us.is_some() {
            return Err(invalid(
                "there is no core file, because no such process is running when the run stops; choose another time or node",
            ));
        }
        cores.into_iter().map(|core| core.map_err(invalid)).collect()
    }
}

impl ReplayArgs {
    fn has_exports(&self) -> bool {
        [&self.files, &self.logs, &self.pcap, &self.cores].into_iter().any(Option::is_some)
    }

    /// Returns whether it has a result even if a program cannot start.
    pub(super) fn inspects_programs(&self) -> bool {
        self.calls.is_some() || self.gdb.is_some() || self.has_exports()
    }
}

fn create_directory(path: &Path) -> Result<(), Box<Failure>> {
    std::fs::create_dir_all(path)
        .map_err(|error| invalid(format!("failed to create {}: {error}", path.display())))
}

/// Returns the moment before which the exports are taken or the debugger starts, if the user has chosen one.
fn stop_moment(
    args: &ReplayArgs,
    plan: &Plan,
    verdict: &Verdict<Adapter>,
) -> Result<Option<Moment>, Box<Failure>> {
    if let Some(number) = args.stop_before_fault {
        let faults = timeline::moments_of_faults::<Adapter>(plan, verdict);
        let fault = number.checked_sub(1).and_then(|index| faults.get(index));
        let missing = || {
            invalid(format!(
                "there is no fault {number}; the story has {}, from 1",
                count(faults.len(), "fault")
            ))
        };
        return fault.copied().map(Some).ok_or_else(missing);
    }

    if let Some(number) = args.stop_before_operation {
        let operation = verdict.history.get(number).ok_or_else(|| {
            let operations = count(verdict.history.len(), "operation");
            invalid(format!("there is no op {number}; the run has {operations}, from 0"))
        })?;
        return Ok(Some(Moment { at_us: operation.invoked_us, node: Some(operation.node) }));
    }

    match args.stop_at.map(micros) {
        Some(at) if at > verdict.simulated_us => Err(invalid(format!(
            "--stop-at is too late: the run ends at {} ms",
            ms(verdict.simulated_us)
        ))),
        at => Ok(at.map(|at_us| Moment { at_us, node: None })),
    }
}

fn sent_packets(verdict: &Verdict<Adapter>) -> impl Iterator<Item = SentPacket> {
    verdict.told.iter().filter_map(|(at_us, event)| {
        let StoryEvent::Sent(_, from, to, message, _) = event else { return None };
        Some(SentPacket { at_us: *at_us, from: *from, to: *to, packet: message.0.packet()? })
    })
}

/// Returns the lines of an event log that are system calls of these nodes, with their names and without their hashes.
fn calls_of(nodes: &RangeInclusive<u32>, names: &[String], log: &str) -> String {
    let describe = |line: &str| {
        let (time, rest) = line.split_once(" n")?;
        let (node, call) = rest.split_once(" thread ")?;
        let node = node.parse().ok().filter(|node| nodes.contains(node))?;
        let call = call.rsplit_once(", hash ").map_or(call, |(call, _)| call);
        Some(format!("{time} {} thread {call}\n", names[node as usize - 1]))
    };
    log.lines().filter_map(describe).collect()
}
