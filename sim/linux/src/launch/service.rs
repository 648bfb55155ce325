//! The parts of a recipe that only a service of a compose file has.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use sim_image::{container::Container, host::executable::CommandLine, user::User};

use crate::supervision::ProcessArguments;

#[derive(Clone, Debug, Default)]
pub struct ServiceRules {
    /// With this, a program that has no other sign of readiness is ready once it listens or is idle.
    pub ports: Option<DeclaredPorts>,
    /// The number of its errors after which its restart policy no longer starts it.
    pub max_restarts: Option<u32>,
    /// The variables of its image that it does not get.
    pub unset_variables: BTreeSet<String>,
    /// The name of the service, if nothing in the file marks it as a server.
    pub possible_test: Option<String>,
    /// Its command, if it is the test. Its node then has no program.
    pub test: Option<CommandLine>,
    pub hooks: Vec<Hook>,
}

impl ServiceRules {
    /// Describes those that change its processes. A service without any has the empty text, as in saved scenarios.
    pub(super) fn fingerprint(&self) -> String {
        let unset = self.unset_variables.iter().map(|name| format!(" -{name}"));
        unset.chain(self.hooks.iter().map(|hook| format!(" {hook:?}"))).collect()
    }
}

/// A command that runs after each start, with what it has in place of the settings of its container.
#[derive(Clone, Debug)]
pub struct Hook {
    pub command: CommandLine,
    pub user: Option<String>,
    pub further_groups: Vec<String>,
    pub directory: Option<String>,
    /// A variable without a value is not set.
    pub environment: BTreeMap<String, Option<String>>,
}

impl Hook {
    /// Applies its settings to a process that has those of the container.
    pub(super) fn adjust(
        &self,
        process: &mut ProcessArguments,
        container: &Container,
    ) -> Result<(), String> {
        if let Some(name) = &self.user {
            let user = User::find(&container.root, name, &self.further_groups)?;
            let default_home = format!("HOME={}", container.user.home);
            if let Some(home) = process.environment.iter_mut().find(|entry| **entry == default_home)
            {
                *home = format!("HOME={}", user.home);
            }
            process.user = Some(user);
        }

        if let Some(directory) = &self.directory {
            let absolute = Path::new(&container.directory).join(directory);
            process.directory = Some(container.root.resolve(&absolute.to_string_lossy())?);
        }

        for (name, value) in &self.environment {
            let prefix = format!("{name}=");
            process.environment.retain(|entry| !entry.starts_with(&prefix));
            process.environment.extend(value.iter().map(|value| format!("{prefix}{value}")));
        }
        Ok(())
    }
}

/// The evidence that a service is going to listen.
#[derive(Clone, Debug, PartialEq)]
pub enum DeclaredPorts {
    /// It publishes these TCP ports.
    Published(Vec<u16>),
    /// The file or the image exposes a port. A worker often has the image of its server, and so need not listen.
    Exposed,
    None,
}
