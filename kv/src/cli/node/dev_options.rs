//! The options of `orrery serve` that `orrery dev` passes on to its nodes.

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, parser::ValueSource};

use super::config::options::ServeArgs;
use crate::core::quorum::Level;

/// The options that `orrery dev` sets itself, or has in its own form. So it has the security options, as `--secure`.
const MANAGED: &str = "config client advertise-client peer advertise-peer http initial-cluster join replication data \
     require-data in-memory accept-loss max-key max-value interim-zone";
/// The option that is always on.
const ALLOW_FLUSH: &str = "allow_flush";

/// The options that were given, each as one argument of a command line.
pub struct NodeOptions(pub Vec<String>);

impl NodeOptions {
    /// Returns the nodes' default levels of reads and of writes.
    pub(super) fn default_levels(&self) -> [Level; 2] {
        ["--default-read=", "--default-write="].map(|flag| {
            let given = self.0.iter().find_map(|option| option.strip_prefix(flag)?.parse().ok());
            given.unwrap_or_default()
        })
    }
}

fn options() -> Vec<Arg> {
    let is_passed_on = |arg: &&Arg| {
        !arg.is_hide_set()
            && arg.get_help_heading().is_none()
            && !MANAGED.split(' ').any(|name| arg.get_long() == Some(name))
    };
    ServeArgs::augment_args(Command::new("serve"))
        .get_arguments()
        .filter(is_passed_on)
        .cloned()
        .collect()
}

impl Args for NodeOptions {
    fn augment_args(command: Command) -> Command {
        let command = command.args(options().into_iter().map(|arg| arg.hide(true)));
        command.mut_arg("durability", |arg| arg.conflicts_with("in_memory")).after_help(
            "The options of `orrery serve` also apply, such as --non-atomic-multi and --max-memory, except those for \
             addresses, files and security.",
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for NodeOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = |arg: Arg| {
            let id = arg.get_id().as_str();
            let name = arg.get_long()?;
            if id == ALLOW_FLUSH || matches.value_source(id)? != ValueSource::CommandLine {
                return None;
            }
            let value = matches.get_raw(id)?.next()?.display();
            Some(if arg.get_action().takes_values() {
                format!("--{name}={value}")
            } else {
                format!("--{name}")
            })
        };
        Ok(Self(options().into_iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|options| *self = options)
    }
}
