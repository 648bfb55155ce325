//! One of the programs that a seed runs.

use std::sync::Arc;

use super::{
    job::Job,
    runner::{Runner, interface::Invocation},
};

#[derive(Clone)]
pub(crate) struct Program {
    /// Its name for `--only`, and that in the user's terms, if it is a test program of a build.
    pub(crate) name: Option<String>,
    pub(crate) label: Option<String>,
    pub(crate) has_doc_tests: bool,
    pub(crate) runner: Option<Arc<dyn Runner>>,
    /// Its arguments are the last ones of the job.
    pub(crate) invocation: Invocation,
    pub(crate) job: Arc<Job>,
}

impl Program {
    pub(crate) fn of_job(job: Job) -> Self {
        Self {
            name: None,
            label: None,
            has_doc_tests: false,
            runner: None,
            invocation: Invocation::default(),
            job: Arc::new(job),
        }
    }
}
