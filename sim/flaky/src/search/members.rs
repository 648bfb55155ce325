//! The programs of a search, each with its first run and the tests that the user wants of it.

use std::collections::BTreeSet;

use harness::{
    Date, interrupt,
    low_level::text::{excerpt, unknown},
};

use crate::{
    exec::runner::{
        NO_TEST,
        interface::{Origin, Tests},
    },
    options::{Meter, Options},
    plan::Plan,
    pool,
    report::Cause,
    run::{subject::Subject, watcher::Watcher},
    series::Listing,
    survey::Survey,
    test_id::TestId,
};

/// An error that lists the names of all tests may have this many.
const MAX_LISTED_NAMES: usize = 10;
/// The lines of its output that the error of a command without tests quotes.
const MAX_QUOTED_LINES: usize = 15;

/// A program of the search.
pub(super) struct Member {
    pub(super) subject: Subject,
    pub(super) survey: Survey,
    /// The tests that `--test` names, if it is given.
    wanted: Option<BTreeSet<TestId>>,
}

impl Member {
    pub(super) fn is_wanted(&self, test: &TestId) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| wanted.contains(test))
    }

    /// Returns whether a result in the run of a plan counts. A failure outside any test does if only wanted tests have run.
    pub(super) fn counts(&self, test: &TestId, plan: &Plan) -> bool {
        let has_only_wanted = || match &plan.selection.tests {
            Tests::Only(tests) => tests.iter().all(|name| self.is_wanted(&TestId::single(name))),
            all => all == self.survey.tests(),
        };
        self.is_wanted(test) || *test == TestId::Whole && has_only_wanted()
    }

    /// Drops the tests of a saved plan that the program no longer has.
    pub(super) fn without_missing_tests(&self, plan: &Plan) -> Plan {
        let Tests::Only(tests) = &plan.selection.tests else { return plan.clone() };
        let names: BTreeSet<_> = self.survey.names.iter().collect();
        let kept: Vec<_> = tests.iter().filter(|test| names.contains(test)).cloned().collect();
        plan.with_tests(if kept.is_empty() { Tests::All } else { Tests::Only(kept) })
    }

    fn has_wanted_test(&self) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| !wanted.is_empty())
    }

    /// Returns whether its first run has a test, or a failure of the user's code. The exit code alone shows that only in a program
    /// of the user's, since a runner also fails for a wrong flag. With `--results`, an error may only be that of a missing report.
    fn has_result(&self) -> bool {
        let first = &self.survey.runs[0].1;
        let is_users = self.subject.program.invocation.origin == Origin::Build;
        !self.subject.has_single_tests
            || !self.survey.profiles.is_empty()
            || !first.errors.is_empty() && self.subject.abilities.reports_begin
            || is_users && !first.facts.ending.is_success()
    }
}

/// Runs each test once, however long that takes, and returns the programs that have a wanted test. After a signal, they have
/// the results so far. `has_failures` is whether the build has found any, which are a result even without a test.
pub(super) fn survey(
    mut subjects: Vec<Subject>,
    has_failures: bool,
    options: &Options,
    date: Date,
    meter: &Meter,
) -> Result<Vec<Member>, String> {
    let baseline = Plan::baseline(date);
    let listings = pool::map(&subjects, options.jobs, |subject| {
        if subject.abilities.lists_separately || options.test.is_some() {
            Listing::take(Watcher::new(subject, meter), &baseline)
        } else {
            Ok(Listing::default())
        }
    });
    let listings: Vec<_> = listings.into_iter().collect::<Result<_, _>>()?;
    for (subject, listing) in subjects.iter_mut().zip(&listings) {
        subject.declare_order(&listing.declared_order);
    }

    // A program that lists its tests runs only the wanted ones.
    let listed = subjects.iter().zip(&listings);
    let wanted =
        wanted_tests(options, listed.clone().map(|(subject, list)| (subject, &list.names)));
    let programs: Vec<_> = listed.clone().zip(wanted).collect();
    let surveys = pool::map(&programs, options.jobs, |((subject, listing), wanted)| {
        let is_listed = listing.has_succeeded && subject.abilities.lists_separately
            || !listing.names.is_empty();
        let tests = match wanted {
            _ if is_listed && listing.names.is_empty() && subjects.len() > 1 => return Ok(None),
            Some(wanted) if is_listed && wanted.is_empty() => return Ok(None),
            Some(wanted) if is_listed => {
                Tests::Only(wanted.iter().filter_map(TestId::name).map(String::from).collect())
            }
            _ => Tests::All,
        };
        let plan = baseline.with_tests(tests);
        Survey::take(Watcher::new(subject, meter), &plan, &listing.names).map(Some)
    });

    let mut all_names = Vec::new();
    for (subject, listing) in listed {
        all_names.extend(listing.names.iter().map(|name| subject.prefixed(name)));
    }
    let mut members = Vec::new();
    for (mut subject, survey) in subjects.into_iter().zip(surveys) {
        let Some(survey) = survey? else { continue };
        for (_, record) in &survey.runs {
            subject.declare_order(&record.declared_order);
        }
        all_names.extend(survey.names.iter().map(|name| subject.prefixed(name)));
        members.push(Member { subject, survey, wanted: None });
    }

    let surveyed = members.iter().map(|member| (&member.subject, &member.survey.names));
    let wanted = wanted_tests(options, surveyed);
    for (member, wanted) in members.iter_mut().zip(wanted) {
        member.wanted = wanted;
    }
    if interrupt::received().is_none() && !has_failures {
        check_tests(options, &members, &all_names)?;
    }
    members.retain(Member::has_wanted_test);

    if options.causes.contains(&Cause::Clock) {
        for Member { subject, survey, wanted } in &mut members {
            let is_wanted = |name: &str| {
                wanted.as_ref().is_none_or(|wanted| wanted.contains(&TestId::single(name)))
            };
            survey.profile_clock(Watcher::new(subject, meter), is_wanted)?;
        }
    }
    Ok(members)
}

/// Returns the tests of each program that `--test` names: those with that very name, or else all that contain it.
fn wanted_tests<'s>(
    options: &Options,
    programs: impl Iterator<Item = (&'s Subject, &'s Vec<String>)> + Clone,
) -> Vec<Option<BTreeSet<TestId>>> {
    let Some(pattern) = &options.test else { return programs.map(|_| None).collect() };
    let matching = |matches: &dyn Fn(&str, &str) -> bool| -> Vec<_> {
        let of_program = |(subject, names): (&Subject, &Vec<String>)| {
            let whole = (!subject.has_single_tests).then_some(TestId::Whole);
            let tests = names.iter().map(|name| TestId::single(name)).chain(whole);
            let tests = tests.filter(|test| matches(test.text(), &subject.full_name(test)));
            Some(tests.collect::<BTreeSet<_>>())
        };
        programs.clone().map(of_program).collect()
    };

    let exact = matching(&|name, full_name| name == pattern || full_name == pattern);
    if exact.iter().flatten().any(|names| !names.is_empty()) {
        return exact;
    }
    matching(&|_, full_name| full_name.contains(pattern))
}

/// Fails if there is no test to search, with the likeliest cause.
fn check_tests(options: &Options, members: &[Member], all_names: &[String]) -> Result<(), String> {
    if let Some(pattern) = &options.test
        && !all_names.is_empty()
        && !members.iter().any(Member::has_wanted_test)
    {
        let names: BTreeSet<_> = all_names.iter().map(|name| excerpt(name.as_bytes())).collect();
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_by_cached_key(|name| {
            strsim::levenshtein(name, pattern).saturating_sub(name.len().abs_diff(pattern.len()))
        });
        let nearest = names.iter().take(MAX_LISTED_NAMES).map(String::as_str);
        return Err(format!("--test: {}", unknown("test", pattern, nearest)));
    }

    if members.iter().any(|member| member.has_wanted_test() && member.has_result()) {
        return Ok(());
    }

    let mut message = NO_TEST.to_owned();
    if let Some((_, record)) = members.iter().flat_map(|member| &member.survey.runs).next() {
        let quoted = record.errors.first().map_or(&record.output, |error| &error.message);
        let lines: Vec<_> = quoted.lines().collect();
        if record.errors.is_empty() {
            message += &format!("; {}", record.facts.ending);
        }
        for line in &lines[lines.len().saturating_sub(MAX_QUOTED_LINES)..] {
            message += &format!("\n  {}", excerpt(line.as_bytes()));
        }
    }
    Err(message)
}
