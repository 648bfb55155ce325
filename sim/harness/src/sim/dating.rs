//! The choice of the date on which the seeds of programs start.
//!
//! It is made once, before the rehearsal. Runs read it from their plans, so a search that passes midnight keeps it.

use std::path::{Path, PathBuf};

use sim_engine::{
    explore::shard,
    input::{date::Date, scenario::location},
    util::text::print_stderr,
};

use super::{
    arguments::{Command, Invocation, SweepArgs},
    outcome::replace_flags,
    simulation::Simulation,
};
use crate::verdict::failure::{self, Failure, invalid};

/// Returns the date of a scenario file, which may be that of another cluster. The command that parses it reports any mistake.
fn date_of_scenario(path: &Path) -> Option<Date> {
    let text = failure::read_text(path).ok()?;
    let in_plan = location::first_string(&text, &["scenario", "cluster", "date"]);
    in_plan.or_else(|| location::first_string(&text, &["cluster", "date"]))?.parse().ok()
}

impl Simulation {
    /// Returns a copy that has its date.
    pub(super) fn dated(&self) -> Result<Self, Box<Failure>> {
        let mut sim = self.clone();
        if !sim.checks.has_programs() {
            return Ok(sim);
        }

        if sim.settings.date.is_none() {
            let pinned = Date::from_environment().map_err(invalid)?;
            sim.settings.date = Some(pinned.unwrap_or_else(Date::tomorrow));
        }
        sim.output.date = sim.settings.date;
        Ok(sim)
    }

    /// Returns the date that the command, the test or a shard's file sets for some seeds.
    fn given_date(&self, invocation: &Invocation) -> Option<Date> {
        // Shards that are continued or merged on a later day keep the date on which they have begun.
        let of_shards = || invocation.shard_files().iter().find_map(|path| shard::date_of(path));
        invocation.date.or(self.settings.date).or_else(of_shards)
    }

    /// Returns a copy whose seeds have the date of a command's runs.
    pub(super) fn dated_for(&self, invocation: &Invocation) -> Result<Self, Box<Failure>> {
        let mut sim = self.clone();
        if let Some(path) = invocation.scenario() {
            sim.settings.date = date_of_scenario(path);
            return Ok(sim);
        }

        sim.settings.date = self.given_date(invocation);
        sim.dated()
    }

    /// Chooses the date of a command, and adds it to the words that run the command again.
    pub(super) fn choose_date(&mut self, invocation: &mut Invocation) -> Result<(), Box<Failure>> {
        if invocation.reads_scenario() {
            return match invocation.date {
                Some(_) => Err(invalid(
                    "--date applies only to a seed; a scenario has its own `date`, which you can edit",
                )),
                None => Ok(()),
            };
        }

        let given = self.given_date(invocation);
        *self = self.dated_for(invocation)?;
        let Some(date) = self.output.date else { return Ok(()) };

        let is_shard = invocation.sweep().is_some_and(|args| args.shard.is_some());
        if is_shard && given.is_none() && matches!(Date::from_environment(), Ok(None)) {
            print_stderr(&format!(
                "This shard has the date {date}. Give --date {date} to any shard of its sweep that starts on another day in UTC."
            ));
        }

        invocation.words = replace_flags(&invocation.words, &[("--date", Some(date.to_string()))]);
        Ok(())
    }
}

impl Invocation {
    /// Returns the files of the shards that the command reads.
    fn shard_files(&self) -> &[PathBuf] {
        match &self.command {
            Command::Merge { files } => files,
            Command::Sweep(SweepArgs { resume: true, out, .. }) => out.as_slice(),
            _ => &[],
        }
    }
}
