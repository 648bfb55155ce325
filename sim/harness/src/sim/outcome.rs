//! The outcome of a command: its text or JSON, its exit code, and the command that continues it after a signal.

use std::{ffi::OsString, iter::once, path::PathBuf, process::ExitCode, time::Duration};

use serde_json::{Value, json};
use sim_engine::{
    explore::report,
    util::{
        conclusion::Conclusion,
        interrupt::{self, Signal},
        junit,
        text::{self, count, shell_word},
    },
};

use super::{debugging::PendingSession, simulation::Simulation, summary::Summary};
use crate::verdict::failure::Failure;

/// The output of a command: text for people, and JSON for programs.
pub(super) struct Printed {
    pub(super) text: String,
    pub(super) json: Value,
    pub(super) conclusion: Conclusion,
}

pub(super) enum Outcome {
    Printed(Printed),
    /// A failed check, or a mistake in the options.
    Failed(Box<Failure>),
    Interrupted(Box<Interruption>),
    /// The outcome of a sweep or of shards that have run fewer seeds than they may, because their time has ended.
    OutOfTime {
        outcome: Box<Outcome>,
        ran: u64,
        planned: u64,
    },
    /// The outcome of a replay, after which the debugger starts.
    Debugged {
        outcome: Box<Outcome>,
        session: Box<PendingSession>,
    },
}

impl From<Result<Printed, Box<Failure>>> for Outcome {
    fn from(result: Result<Printed, Box<Failure>>) -> Self {
        result.map_or_else(Self::Failed, Self::Printed)
    }
}

/// A command that a signal has kept from its verdict.
#[derive(Clone)]
pub(super) struct Interruption {
    pub(super) signal: Signal,
    /// The seeds that have run.
    pub(super) summary: Summary,
    /// The command that continues it.
    pub(super) next_command: String,
}

impl Interruption {
    /// Describes a command that has no results yet, so that the same words continue it.
    pub(super) fn at_start(signal: Signal, words: &[OsString]) -> Self {
        let summary = Summary::new(0, Default::default(), Vec::new());
        Self { signal, summary, next_command: with_flags(words, &[]) }
    }

    pub(super) fn conclusion(&self) -> Conclusion {
        Conclusion::of(false, false, Some(self.signal))
    }

    pub(super) fn headline(&self) -> String {
        let seeds = count(self.summary.swept.seeds, "seed");
        format!("INTERRUPTED by {} after {seeds}, so there is no verdict", self.signal)
    }

    fn text(&self) -> String {
        let swept = &self.summary.swept;
        let results = match swept.failed.first() {
            // Only a shard has no verdict after a failure.
            Some(first) => format!(
                "\n{} failed so far; the first is seed {}: {}",
                count(swept.failed.len(), "seed"),
                first.seed,
                first.violation
            ),
            None if swept.seeds > 0 => format!("\n{}", self.summary.abridged()),
            None => String::new(),
        };
        format!("{}{results}\ncontinue  {}", self.headline(), self.next_command)
    }

    fn json(&self) -> Value {
        let mut json = report::json(&self.summary.swept, &[], self.conclusion().name());
        json["not_checked"] = json!(self.summary.not_checked);
        json["signal"] = json!(self.signal.to_string());
        json["continue"] = json!(self.next_command);
        json
    }
}

/// An outcome, ready to print.
struct Rendered {
    text: String,
    json: Value,
}

impl Rendered {
    /// Adds a line at the end, but before the commands, which stay the last lines.
    fn add_line(&mut self, line: &str) {
        let last_command =
            ["\nreplay    ", "\ncontinue  "].iter().find_map(|label| self.text.rfind(label));
        self.text.insert_str(last_command.unwrap_or(self.text.len()), &format!("\n{line}"));
    }
}

impl Outcome {
    pub(super) fn followed_by(self, session: Option<PendingSession>) -> Self {
        match session {
            Some(session) => Self::Debugged { outcome: Box::new(self), session: Box::new(session) },
            None => self,
        }
    }

    /// Returns the verdict, from which the exit code and every form of output take theirs.
    fn conclusion(&self) -> Conclusion {
        match self {
            Self::Printed(printed) => printed.conclusion,
            Self::Failed(failure) => failure.conclusion(),
            Self::Interrupted(interruption) => interruption.conclusion(),
            Self::OutOfTime { outcome, .. } | Self::Debugged { outcome, .. } => {
                outcome.conclusion()
            }
        }
    }

    pub(super) fn junit(&self, name: &str, duration: Duration) -> String {
        let conclusion = self.conclusion();
        let (kind, message, text) = match self {
            Self::Printed(Printed { text, .. }) => (conclusion.name(), text.clone(), text.clone()),
            Self::Failed(failure) => {
                (failure.violation.property, failure.violation.what.clone(), failure.to_string())
            }
            Self::Interrupted(interruption) => {
                (conclusion.name(), interruption.headline(), interruption.text())
            }
            Self::OutOfTime { outcome, .. } | Self::Debugged { outcome, .. } => {
                return outcome.junit(name, duration);
            }
        };

        let message = message.lines().next().unwrap_or_default().into();
        let problem = junit::Problem { kind: kind.into(), message };
        let status = match conclusion {
            Conclusion::Passed => junit::Status::Passed,
            Conclusion::Failed => junit::Status::Failure(problem),
            Conclusion::NoVerdict | Conclusion::Interrupted(_) => junit::Status::Error(problem),
        };

        let seconds = duration.as_secs_f64();
        let case = junit::Case {
            class: name.into(),
            name: "sweep".into(),
            seconds: Some(seconds),
            status,
            text,
        };
        junit::Suite { name: name.into(), seconds, cases: vec![case], output: String::new() }
            .to_xml()
    }
}

impl Simulation {
    /// Prints an outcome, and returns its exit code.
    pub(super) fn print(&self, outcome: Outcome, is_json: bool) -> ExitCode {
        // A saved failure has a date of its own.
        let is_saved = |failure: &Failure| failure.seed.is_none() && failure.scenario.is_some();
        let is_of_seeds = !matches!(&outcome, Outcome::Failed(failure) if is_saved(failure));
        let conclusion = outcome.conclusion();
        let mut rendered = match self.render(outcome) {
            Ok(rendered) => rendered,
            Err(error) => return print_error(&error, is_json),
        };

        rendered.json["verdict"] = json!(conclusion.name_for_properties());
        if let Some(date) = self.output.date.filter(|_| is_of_seeds) {
            rendered.add_line(&format!("date      {date}"));
            rendered.json["date"] = json!(date);
        }
        if let Some(page) = self.sweep_page.as_ref().filter(|page| page.exists()) {
            rendered.add_line(&format!("sweep     {}", page.display()));
            rendered.json["sweep_report"] = json!(page.to_string_lossy());
        }

        // Ctrl-C also ends the reader of a pipe.
        let output = if is_json { format!("{:#}", rendered.json) } else { rendered.text };
        if text::print(&output).is_err() && interrupt::received().is_none() {
            return Conclusion::NoVerdict.into();
        }
        conclusion.into()
    }

    /// The error is a mistake in the options.
    fn render(&self, outcome: Outcome) -> Result<Rendered, String> {
        match outcome {
            Outcome::Printed(Printed { text, json, .. }) => Ok(Rendered { text, json }),
            Outcome::Failed(failure) if failure.conclusion() == Conclusion::NoVerdict => {
                Err(failure.violation.what)
            }
            Outcome::Failed(failure) => Ok(self.render_failure(&failure)),
            Outcome::Interrupted(interruption) => {
                Ok(Rendered { text: interruption.text(), json: interruption.json() })
            }
            Outcome::Debugged { outcome, .. } => self.render(*outcome),
            Outcome::OutOfTime { outcome, ran, planned } => {
                let line =
                    format!("{ran} of {} ran within the time budget", count(planned, "seed"));
                let mut rendered =
                    self.render(*outcome).map_err(|error| format!("{error}\n{line}"))?;
                rendered.text.insert_str(0, &format!("{line}\n"));
                rendered.json["seeds"] = json!(ran);
                rendered.json["planned_seeds"] = json!(planned);
                Ok(rendered)
            }
        }
    }

    /// After a signal, each failure's scenario may still shrink.
    fn render_failure(&self, failure: &Failure) -> Rendered {
        let mut text = failure.to_string();
        let mut json = failure_json(failure);

        if let Some(signal) = interrupt::received() {
            let scenarios =
                once(failure).chain(&failure.others).filter_map(|each| each.scenario.as_deref());
            let commands: Vec<_> =
                scenarios.filter_map(|path| self.output.shrink_command(path)).collect();

            text.insert_str(0, &format!("INTERRUPTED by {signal} after a failure\n"));
            text.extend(commands.iter().map(|command| format!("\ncontinue  {command}")));
            json["signal"] = json!(signal.to_string());
            json["continue"] = json!((!commands.is_empty()).then(|| commands.join("; ")));
        }
        Rendered { text, json }
    }
}

/// Prints the reason why there is no verdict, and returns the exit code for that.
fn print_error(error: &str, is_json: bool) -> ExitCode {
    let conclusion = Conclusion::NoVerdict;
    text::print_stderr(&format!("error: {error}"));
    if is_json {
        let json = json!({ "verdict": conclusion.name(), "error": error });
        let _ = text::print(&format!("{json:#}"));
    }
    conclusion.into()
}

fn failure_json(failure: &Failure) -> Value {
    let Failure { violation, seed, scenario, report, replay, others, .. } = failure;
    let path =
        |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
    json!({
        "verdict": failure.conclusion().name(),
        "seed": seed,
        "violation": { "property": violation.property, "also": violation.also, "what": violation.what, "key": violation.key },
        "scenario": path(scenario),
        "report": path(report),
        "replay": replay,
        "failed_seeds": failure.failed_seeds,
        "swept_seeds": failure.swept_seeds,
        "others": others.iter().map(failure_json).collect::<Vec<_>>(),
    })
}

/// Returns a command for a shell, with these flags in place of any of the same names. A switch has no value.
pub(super) fn with_flags(words: &[OsString], flags: &[(&str, Option<String>)]) -> String {
    let words = replace_flags(words, flags);
    Vec::from_iter(words.iter().map(|word| shell_word(word.as_ref()))).join(" ")
}

/// Like [`with_flags`], but returns the words.
pub(super) fn replace_flags(words: &[OsString], flags: &[(&str, Option<String>)]) -> Vec<OsString> {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let (options, operands) =
        words.split_at(words.iter().position(|word| word == "--").unwrap_or(words.len()));

    let mut kept = Vec::new();
    let mut rest = options.iter();
    while let Some(word) = rest.next() {
        let name = word.split_once('=').map_or(word.as_str(), |(name, _)| name);
        // In a sweep, `--seed` is another name of `--from`.
        match flags.iter().find(|(flag, _)| *flag == name || (*flag, name) == ("--from", "--seed"))
        {
            // Its value is the next word.
            Some((_, Some(_))) if name == word => _ = rest.next(),
            Some(_) => {}
            None => kept.push(word.as_str()),
        }
    }

    for (flag, value) in flags {
        kept.push(flag);
        kept.extend(value.as_deref());
    }
    kept.extend(operands.iter().map(String::as_str));
    kept.into_iter().map(OsString::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_flags_replace_both_spellings_and_precede_the_operands() {
        let words =
            ["sim", "--from=3", "--resume", "--json", "--seeds", "9", "--", "--seeds", "a b"];
        let flags =
            [("--from", Some("5".into())), ("--seeds", Some("7".into())), ("--resume", None)];
        assert_eq!(
            with_flags(&words.map(OsString::from), &flags),
            "sim --json --from 5 --seeds 7 --resume -- --seeds 'a b'"
        );
    }
}
