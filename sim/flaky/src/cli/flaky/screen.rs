//! The result as text. Unless it is verbose, it shrinks until it fits one screen.

use harness::low_level::text::count;
use sim_image::text::file_name;

use super::{
    phrases,
    review::{Review, Status},
};
use crate::{Cause, Finding, TestReport, Verdict};

const MAX_LINES: usize = 40;

/// The lines below a finding: two stalls, the thread that has run meanwhile, the assertion, and one to spare.
const MAX_DETAILS: usize = 5;

/// The entries of a minor section that stay while the details of flaky tests shrink.
const FEW_ENTRIES: usize = 3;

/// Names are padded to the longest, up to this. One very long name thus leaves the other lines short.
const MAX_NAME_COLUMN: usize = 48;

/// One finding, test or remark.
#[derive(Default)]
struct Entry {
    heading: String,
    /// The lines that are dropped first, from the last.
    details: Vec<String>,
    /// The assertion, which is the last detail to be dropped.
    assertion: Option<String>,
    /// The lines that are never dropped.
    closing: Vec<String>,
}

struct Section {
    entries: Vec<Entry>,
    /// The noun that counts the entries that do not fit.
    noun: &'static str,
    rank: Rank,
}

#[derive(Clone, Copy)]
enum Rank {
    /// The findings that fail the command.
    Major,
    Minor,
    /// It never has more than a few lines, even if more fit.
    Footnote,
}

#[derive(Clone, Copy)]
struct Limits {
    details: usize,
    major_entries: usize,
    minor_entries: usize,
    footnotes: usize,
}

impl Limits {
    const NONE: Self = Self {
        details: usize::MAX,
        major_entries: usize::MAX,
        minor_entries: usize::MAX,
        footnotes: usize::MAX,
    };
    const SCREEN: Self = Self {
        details: MAX_DETAILS,
        major_entries: MAX_LINES,
        minor_entries: MAX_LINES,
        footnotes: FEW_ENTRIES,
    };

    /// Returns the next smaller limits. A flaky test's name is the last thing to go.
    fn tighter(mut self) -> Option<Self> {
        if self.minor_entries > FEW_ENTRIES {
            self.minor_entries -= 1;
        } else if self.details > 0 {
            self.details -= 1;
        } else if self.minor_entries > 1 {
            self.minor_entries -= 1;
            self.footnotes = self.minor_entries;
        } else if self.major_entries > 1 {
            self.major_entries -= 1;
        } else {
            return None;
        }
        Some(self)
    }
}

pub(super) fn text(review: &Review, is_verbose: bool) -> String {
    let sections = Composer::new(review, is_verbose).sections();
    let heading = phrases::heading(review.report);
    let footer = footer(review, is_verbose);

    let mut limits = if is_verbose { Limits::NONE } else { Limits::SCREEN };
    loop {
        let body = Vec::from_iter(sections.iter().flat_map(|section| section.lines(limits)));
        let paragraphs = [heading.clone(), body.join("\n"), footer.join("\n")];
        let text = Vec::from_iter(paragraphs.into_iter().filter(|lines| !lines.is_empty()));
        let text = text.join("\n\n");

        match limits.tighter() {
            Some(tighter) if !is_verbose && text.lines().count() > MAX_LINES => limits = tighter,
            _ => return text,
        }
    }
}

fn footer(review: &Review, is_verbose: bool) -> Vec<String> {
    let mut lines = phrases::known_notes(review, if is_verbose { usize::MAX } else { FEW_ENTRIES });
    lines.extend(phrases::effort(review));
    lines.extend(phrases::obstacles(review));

    let mut findings = review.report.tests.iter().flat_map(|test| &test.findings);
    if findings.any(|finding| finding.file.is_some()) {
        lines.push("To debug a failure, add --gdb to the command that repeats it".into());
    }

    let page = review.page.map(|page| format!(" Report: {}", file_name(page)));
    lines.push(format!("{}.{}", phrases::totals(review), page.unwrap_or_default()));
    lines
}

impl Section {
    fn lines(&self, limits: Limits) -> Vec<String> {
        let max_entries = match self.rank {
            Rank::Major => limits.major_entries,
            Rank::Minor => limits.minor_entries,
            Rank::Footnote => limits.footnotes,
        };

        let shown = self.entries.iter().take(max_entries);
        let mut lines = Vec::from_iter(shown.flat_map(|entry| entry.lines(limits.details)));
        if let Some(more @ 1..) = self.entries.len().checked_sub(max_entries) {
            let more = count(more, &format!("more {}", self.noun));
            lines.push(format!("... and {more}; --verbose lists all"));
        }
        lines
    }
}

impl Entry {
    fn of(heading: String) -> Self {
        Self { heading, ..Self::default() }
    }

    fn lines(&self, max_details: usize) -> Vec<String> {
        let assertion = self.assertion.as_ref().filter(|_| max_details > 0);
        let details = self.details.iter().take(max_details - usize::from(assertion.is_some()));
        let below = details.chain(assertion).chain(&self.closing);

        let mut lines = vec![self.heading.trim_end().to_string()];
        lines.extend(below.map(|line| format!("  {line}").trim_end().to_string()));
        lines
    }
}

/// Turns a review into sections whose columns are aligned.
struct Composer<'a> {
    review: &'a Review<'a>,
    is_verbose: bool,
    label_width: usize,
    name_width: usize,
    rate_width: usize,
}

impl<'a> Composer<'a> {
    fn new(review: &'a Review, is_verbose: bool) -> Self {
        let mut composer =
            Self { review, is_verbose, label_width: 0, name_width: 0, rate_width: 0 };

        let listed = review.tests().filter(|(test, status)| composer.is_listed(test, *status));
        for (test, status) in Vec::from_iter(listed) {
            let name_width = phrases::name(&test.name).chars().count().min(MAX_NAME_COLUMN);
            composer.label_width = composer.label_width.max(status.label().len());
            composer.name_width = composer.name_width.max(name_width);
            composer.rate_width = composer.rate_width.max(phrases::rate(test.rate).len());
        }
        composer
    }

    fn is_listed(&self, test: &TestReport, status: Status) -> bool {
        match status {
            Status::New | Status::Broken | Status::Limited | Status::Known | Status::Tolerated => {
                true
            }
            Status::Passed => {
                self.is_verbose || self.review.is_selection || test.saved_rate.is_some()
            }
            Status::Skipped | Status::NotRun => self.is_verbose,
        }
    }

    fn sections(&self) -> Vec<Section> {
        let report = self.review.report;
        let entries = |statuses: &[Status]| {
            Vec::from_iter(statuses.iter().flat_map(|status| self.entries_with(*status)))
        };
        let errors = self.review.new_errors.iter().map(|error| self.error(error));
        let gaps = report.not_checked.iter().map(|gap| phrases::line(gap));
        let gaps = gaps.map(|gap| Entry::of(format!("not checked: {gap}")));

        let mut excused = entries(&[Status::Known, Status::Tolerated]);
        let known_errors = self.review.known_errors.iter();
        excused.extend(known_errors.map(|error| Entry::of(self.error_heading("KNOWN", error))));
        let others = entries(&[Status::Passed, Status::Skipped, Status::NotRun]);
        vec![
            Section { entries: entries(&[Status::New]), noun: "finding", rank: Rank::Major },
            Section { entries: entries(&[Status::Broken]), noun: "broken test", rank: Rank::Minor },
            Section { entries: errors.collect(), noun: "error", rank: Rank::Minor },
            Section {
                entries: entries(&[Status::Limited]),
                noun: "limited test",
                rank: Rank::Minor,
            },
            Section { entries: excused, noun: "known or tolerated finding", rank: Rank::Minor },
            Section { entries: others, noun: "passing test", rank: Rank::Minor },
            Section { entries: gaps.collect(), noun: "unchecked point", rank: Rank::Footnote },
        ]
    }

    fn entries_with(&self, status: Status) -> Vec<Entry> {
        let listed = self.review.tests_with(status).filter(|test| self.is_listed(test, status));
        let mut tests = Vec::from_iter(listed);

        // The screen may have room only for the first, so those with a cause come first.
        tests.sort_by_key(|test| {
            test.findings.iter().all(|finding| finding.cause == Cause::Unknown)
        });

        let mut entries = Vec::new();
        for test in tests {
            match test.verdict {
                Verdict::Flaky => entries.extend(self.flaky_test(test, status)),
                Verdict::Broken | Verdict::Limited => entries.push(self.failing_test(test, status)),
                Verdict::Passed => {
                    let rate = phrases::comparison(test)
                        .unwrap_or_else(|| format!("failed {}", phrases::rate(test.rate)));
                    entries.push(Entry::of(self.heading(test, status, &rate)));
                }
                Verdict::Skipped | Verdict::NotRun => {
                    entries.push(Entry::of(self.heading(test, status, "")));
                }
            }
        }
        entries
    }

    fn heading(&self, test: &TestReport, status: Status, rest: &str) -> String {
        let Self { label_width, name_width, .. } = *self;
        let label = status.label().to_uppercase();
        format!("{label:label_width$}  {:name_width$}  {rest}", phrases::name(&test.name))
    }

    fn flaky_test(&self, test: &TestReport, status: Status) -> Vec<Entry> {
        let rate_width = self.rate_width;
        let mut rate = phrases::rate(test.rate);
        if test.findings.is_empty() {
            return vec![Entry::of(self.heading(test, status, &rate))];
        }

        let mut comparison = phrases::comparison(test);
        let mut entries = Vec::new();
        for finding in &test.findings {
            let columns =
                format!("{:7}  {rate:>rate_width$}  {}", finding.cause, phrases::summary(finding));
            let mut entry = Entry::of(self.heading(test, status, &columns));
            if self.is_explained(status) {
                self.explain(&mut entry, finding);
                entry.details.extend(phrases::refusals(test));
                entry.closing.splice(0..0, comparison.take());
            }
            entries.push(entry);

            // The rate is that of the test, and not of each cause.
            rate = "also".into();
        }
        entries
    }

    /// An excused test has only its heading, unless the user has chosen it.
    fn is_explained(&self, status: Status) -> bool {
        let is_excused = matches!(status, Status::Known | Status::Tolerated);
        !is_excused || self.is_verbose || self.review.is_selection
    }

    /// Describes a test that is broken or limited.
    fn failing_test(&self, test: &TestReport, status: Status) -> Entry {
        let rest = if test.verdict == Verdict::Broken {
            format!("failed {}", phrases::rate(test.rate))
        } else {
            phrases::lack_of_verdict(test)
        };
        let mut entry = Entry::of(self.heading(test, status, &rest));
        if !self.is_explained(status) {
            return entry;
        }
        if let Some(finding) = test.findings.first() {
            self.explain(&mut entry, finding);
        }

        // A refusal is the likely reason, so the first stays when all details are gone.
        let mut refusals = phrases::refusals(test).into_iter();
        entry.closing.extend(refusals.next());
        entry.details.splice(0..0, refusals);
        entry.closing.extend(phrases::comparison(test));
        entry
    }

    fn explain(&self, entry: &mut Entry, finding: &Finding) {
        if self.is_verbose {
            entry.details = phrases::evidence(finding);
        } else {
            entry.details = phrases::details(finding);
            entry.assertion = Some(phrases::assertion(finding)).filter(|line| !line.is_empty());
        }
        let command = phrases::repeat_command(self.review, finding);
        entry.closing.extend(command.map(|command| format!("repeat: {command}")));
    }

    fn error_heading(&self, label: &str, error: &str) -> String {
        let label_width = self.label_width;
        format!("{label:label_width$}  {}", phrases::first_line(error))
    }

    fn error(&self, error: &str) -> Entry {
        let heading = self.error_heading("ERROR", error);
        let mut details = Vec::from_iter(phrases::lines(error.trim_start()).into_iter().skip(1));

        // A traceback has its reason in its last line.
        let assertion = details.pop();
        Entry { heading, details, assertion, closing: Vec::new() }
    }
}
