//! The search of a cluster, as far as it depends on the kinds of its nodes.

mod interface;
mod programs;
mod rust;

use self::{interface::Policy, programs::ProgramPolicy, rust::RustPolicy};
use super::simulation::Simulation;

impl Simulation {
    pub(super) fn policy(&self) -> Box<dyn Policy + '_> {
        if self.checks.has_programs() {
            Box::new(ProgramPolicy { sim: self })
        } else {
            Box::new(RustPolicy { sim: self })
        }
    }
}
