//! The options that only a service of a compose file has.

use std::{sync::Arc, time::Duration};

use sim_linux::{launch::service::ServiceRules, supervision::names::NameTable};

use super::Program;
use crate::instance::task::Definition;

impl Program {
    /// Gives the further nodes of its role programs of their own. They have its tasks.
    pub(crate) fn with_replicas(mut self, replicas: Vec<Self>) -> Self {
        self.replicas = replicas;
        self
    }

    pub(crate) fn with_host_names(mut self, names: Vec<String>) -> Self {
        self.host_names = names;
        self
    }

    /// Returns the name of the first node of its role.
    pub(crate) fn first_host(&self) -> &str {
        self.host_names.first().map_or("", String::as_str)
    }

    /// Returns the arguments of its health check, if it has one.
    pub(crate) fn health_arguments(&self) -> &[String] {
        self.recipe.health.as_ref().map_or(&[], |health| &health.command.arguments)
    }

    pub(crate) fn with_name_table(mut self, names: &Arc<NameTable>) -> Self {
        self.recipe.names = names.clone();
        self
    }

    /// Adds lines to those of a summary on what is not checked.
    pub(crate) fn with_gaps(mut self, gaps: Vec<String>) -> Self {
        self.gaps.extend(gaps);
        self
    }

    /// Like [`with_gaps`](Self::with_gaps), for lines that matter more than those which it has.
    pub(crate) fn with_first_gaps(mut self, gaps: Vec<String>) -> Self {
        self.gaps.splice(..0, gaps);
        self
    }

    /// Declares that it only keeps a container alive for its test commands.
    pub(crate) fn driving(mut self) -> Self {
        self.is_driver = true;
        self
    }

    pub(crate) fn with_service_rules(mut self, rules: ServiceRules) -> Self {
        self.recipe.service = rules;
        self
    }

    /// Makes its command the test, which runs at the end of each run.
    pub(crate) fn testing(mut self, service: &str) -> Self {
        self.is_test = true;
        self.tasks.push(Definition::service_test(service));
        self
    }

    /// Ends the rehearsal with an error, unless some program has declared or made an assertion by the end of the start-up.
    pub(crate) fn needing_assertions(mut self, error: &str) -> Self {
        self.error_without_assertions = Some(error.into());
        self
    }

    /// Sets the time between its stop signal and a kill.
    pub(crate) fn grace_period(mut self, time: Duration) -> Self {
        self.recipe.grace_period = Some(time);
        self
    }

    /// Lets it exit and start again, but checks that it keeps running after the faults, unless its health check shows that.
    pub(crate) fn restarting(mut self) -> Self {
        self.must_keep_running = true;
        self.allows_exit()
    }

    /// Lets it end for good with code 0, unless its role has requests or tasks.
    pub(crate) fn may_finish(mut self) -> Self {
        self.recipe.may_finish = true;
        self
    }

    /// Makes it ready only once some node has announced that the set-up is complete.
    pub(crate) fn awaiting_set_up(mut self) -> Self {
        self.recipe.awaits_set_up = true;
        self
    }
}
