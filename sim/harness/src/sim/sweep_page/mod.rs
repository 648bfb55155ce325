//! The page of a sweep: its verdict, all that it has checked and reached, and one of its runs.
//!
//! It has no script of its own. All text passes through [`element`] or [`element_with_code`], which escape it.

mod tables;

use std::{fs, path::Path};

use sim_engine::{
    record::tally::Topic,
    story::timeline,
    util::{
        conclusion::Conclusion,
        markup::{element, element_with_code, escaped},
        text::{count, print_stderr},
    },
};

use super::{
    arguments::{Command, Invocation},
    outcome::Interruption,
    simulation::Simulation,
    summary::Summary,
};
use crate::{
    node::adapter::Adapter,
    runner::Runner,
    verdict::failure::{self, Failure, invalid},
};

const DEFAULT_NAME: &str = "sweep.html";

impl Simulation {
    /// Chooses the file of the page, and removes that of an earlier sweep, which an interrupted one would leave standing.
    pub(super) fn prepare_page(&mut self, invocation: &Invocation) -> Result<(), Box<Failure>> {
        let chosen = match &invocation.command {
            Command::Sweep(args) if args.shard.is_none() => args.html.clone(),
            Command::Merge { .. } => None,
            _ => return Ok(()),
        };
        if let Some(path) = &chosen {
            if !path
                .extension()
                .is_some_and(|it| it.eq_ignore_ascii_case("html") || it.eq_ignore_ascii_case("htm"))
            {
                return Err(invalid(format!(
                    "--html needs a name that ends in .html, but has {}",
                    path.display()
                )));
            }
            failure::write(path, "")?;
        }

        // A program may list the parent of this directory, which therefore must not change between its runs.
        let has_directory = self.checks.run_settings().is_costly
            && failure::create_failure_directory(&self.output.scratch()).is_ok();
        self.sweep_page =
            chosen.or_else(|| has_directory.then(|| self.output.scratch().join(DEFAULT_NAME)));
        let _ = self.sweep_page.as_ref().map(fs::remove_file);
        Ok(())
    }

    /// Writes the page, if the sweep gets one. The verdict stands even if that fails.
    pub(super) fn write_page(&self, runner: &Runner, summary: &Summary, failure: Option<&Failure>) {
        let Some(path) = &self.sweep_page else { return };
        let failures =
            Vec::from_iter(failure.into_iter().chain(failure.iter().flat_map(|it| &it.others)));

        let conclusion = failure.map_or(Conclusion::Passed, Failure::conclusion);
        let mut top = header(conclusion, &headline(conclusion, summary), summary);
        top.extend(failures.iter().map(|failure| describe_failure(failure, path)));
        self.complete_page(runner, top, summary, &failures);
    }

    /// Like [`write_page`](Self::write_page), for a sweep that has neither passed nor failed.
    pub(super) fn write_interrupted_page(&self, runner: &Runner, interruption: &Interruption) {
        let Interruption { summary, next_command, .. } = interruption;
        let top = header(interruption.conclusion(), &interruption.headline(), summary)
            + &element("p", "Continue it with:")
            + &element("pre", next_command);
        self.complete_page(runner, top, summary, &[]);
    }

    /// Adds the results to the start of the page's body, and writes it.
    fn complete_page(
        &self,
        runner: &Runner,
        mut body: String,
        summary: &Summary,
        failures: &[&Failure],
    ) {
        let Some(path) = &self.sweep_page else { return };
        body += &format!("<main>{}</main>", tables::all(summary, failures, &self.checks));

        body += &element("h2", "Not checked");
        body += &format!(
            "<ul>{}</ul>",
            String::from_iter(summary.not_checked.iter().map(|gap| element_with_code("li", gap)))
        );

        if summary.swept.seeds > 0 {
            let sample = runner.sample_report.get_or_init(|| {
                let plan = self.policy().plan(0, 0);
                timeline::html::<Adapter>(&plan, &runner.run(plan.clone(), Some(0), true))
            });
            body += &element("h2", "A sample run");
            body +=
                &format!("<iframe title=\"A sample run\" srcdoc=\"{}\"></iframe>", escaped(sample));
        }

        let page = include_str!("page.html").replacen("<!-- body -->", &body, 1);
        if let Err(error) = failure::write(path, &page) {
            print_stderr(&format!("warning: {}", error.violation.what));
        }
    }
}

fn headline(conclusion: Conclusion, Summary { swept, .. }: &Summary) -> String {
    let seeds = count(swept.seeds, "seed");
    match conclusion {
        Conclusion::Passed => format!("{seeds} passed"),
        Conclusion::Failed if swept.failed.is_empty() => "FAILED".into(),
        Conclusion::Failed => format!("FAILED in {} of {seeds}", swept.failed.len()),
        Conclusion::NoVerdict | Conclusion::Interrupted(_) => "No verdict".into(),
    }
}

fn header(
    conclusion: Conclusion,
    headline: &str,
    Summary { regressions, swept, .. }: &Summary,
) -> String {
    let totals = format!(
        "{} s simulated in {:.1} s, {}, {}, {} replayed",
        swept.simulated_us / 1_000_000,
        swept.wall.as_secs_f64(),
        count(swept.tally.faults(), "fault"),
        count(swept.tally.total(Topic::Operation), "request"),
        count(*regressions, "saved failure"),
    );

    format!(
        "<header class=\"{}\">{}{}</header>",
        conclusion.name(),
        element("h1", headline),
        element("p", &totals)
    )
}

fn describe_failure(failure: &Failure, page: &Path) -> String {
    let mut title = format!(
        "{}: {}",
        failure.violation.property,
        failure.violation.what.lines().next().unwrap_or_default()
    );
    if failure.failed_seeds > 0 {
        title += &format!(" ({})", count(failure.failed_seeds, "seed"));
    }
    let alone = Failure { others: Vec::new(), ..failure.clone() };

    // A relative link survives when the directory is kept as an artifact.
    let beside = failure.report.as_ref().filter(|report| report.parent() == page.parent());
    let link = beside.and_then(|report| report.file_name()).map(|name| {
        format!("<a href=\"./{}\">Open its report</a>", escaped(&name.to_string_lossy()))
    });
    format!(
        "<details>{}{}</details>{}",
        element_with_code("summary", &title),
        element("pre", &alone.to_string()),
        link.unwrap_or_default()
    )
}
