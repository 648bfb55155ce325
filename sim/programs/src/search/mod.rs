//! The search of a cluster that has a program. It replaces the harness's own, through [`harness::policy`].
//!
//! The [`rehearsal`] measures the programs, and [`generate`] turns a seed into plans that suit them. The [`policy`] runs those,
//! and confirms and shrinks a failure, whose causes the [`story`] selects.

mod coverage;
mod generate;
mod policy;
mod rehearsal;
mod retries;
mod screen;
mod story;

use harness::policy::Search;

use self::{policy::ProgramPolicy, story::Causes};

/// The search that the role of a program brings to its cluster.
pub static SEARCH: Search = Search {
    rehearse: rehearsal::rehearsed,
    policy: |sim| Box::new(ProgramPolicy::new(sim)),
    selector: &Causes,
};
