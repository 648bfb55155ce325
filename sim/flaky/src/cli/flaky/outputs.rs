//! Turns a report into the screen, the files and the exit code, for a search and for a merge alike.

use std::{fs, path::Path};

use harness::{
    Conclusion, interrupt,
    low_level::{
        ignore_pages,
        text::{count, print_stderr},
    },
};
use sim_image::text::{file_name, print};

use super::{
    arguments::Policy, files, json, junit, known::KnownTests, page, review::Review, screen,
};
use crate::{Report, cli::remark::remark};

pub struct Outputs<'a> {
    pub policy: &'a Policy,
    pub directory: &'a Path,
    pub is_json: bool,
    pub is_verbose: bool,
}

/// The result of a search or a merge.
pub(super) struct Results {
    pub(super) report: Report,
    /// Whether `--test` has chosen its tests.
    pub(super) is_selection: bool,
}

/// The part of a search that some results cover.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    Search,
    Shard,
}

impl Outputs<'_> {
    /// Checks the files, and presents the results of `work`.
    pub(super) fn present(
        &self,
        scope: Scope,
        work: impl FnOnce() -> Result<Results, String>,
    ) -> Result<Conclusion, String> {
        let Policy { known, add_known, junit, .. } = self.policy;
        junit.as_deref().map(files::prepare).transpose()?;

        // After an error, the page and the JUnit file of an earlier search must not pass for those of this one.
        let page = (scope == Scope::Search).then(|| self.directory.join(page::NAME));
        if let Some(page) = &page {
            let _ = fs::remove_file(page);
        }
        let results = KnownTests::read(known.as_deref(), self.directory, *add_known)
            .and_then(|known| Ok((known, work()?)));
        let (known, results) = results.inspect_err(|error| {
            if let Some(path) = junit {
                let _ = files::write(path, &junit::error(error));
            }
        })?;

        self.write(&results, scope, known, page.as_deref())
    }

    fn write(
        &self,
        Results { report, is_selection }: &Results,
        scope: Scope,
        mut known: KnownTests,
        page: Option<&Path>,
    ) -> Result<Conclusion, String> {
        let review_with =
            |known: &KnownTests| Review::new(report, known, self.policy.tolerate, *is_selection);
        let mut review = review_with(&known);

        // If the directory cannot be created, the warning on its page says so.
        if page.is_some() {
            let _ = ignore_pages(self.directory);
        }

        // The results of a long search are printed even if a file cannot be written.
        let mut written = Ok(());
        let new = review.names_to_excuse();
        if self.policy.add_known && !new.is_empty() {
            written = known.add(&new);
            if written.is_ok() {
                remark(&format!(
                    "added {} to {}",
                    count(new.len(), "line"),
                    file_name(&known.path)
                ));
                review = review_with(&known);
            }
        }
        review.is_shard = scope == Scope::Shard;
        review.signal = interrupt::received().filter(|_| report.is_interrupted);

        if let Some(path) = page {
            match files::write(path, &page::html(&review)) {
                Ok(()) => review.page = Some(path),
                Err(error) => print_stderr(&format!("warning: {error}")),
            }
        }
        if let Some(path) = &self.policy.junit {
            written = written.and(files::write(path, &junit::report(&review)));
        }

        let output = if self.is_json {
            json::text(&review)?
        } else {
            screen::text(&review, self.is_verbose)
        };
        print(&output).and(written).map(|()| review.conclusion())
    }
}
