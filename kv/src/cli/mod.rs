//! The command line.

mod args;
mod backup;
mod client;
mod manual;
mod node;
pub mod ring;
mod signals;
mod transfer;
mod units;

use std::{
    ffi::OsString, os::unix::ffi::OsStrExt as _, path::PathBuf, process::ExitCode, sync::LazyLock,
    time::Duration,
};

use anyhow::Result;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::{
    args::{ChangeArgs, ClientArgs, exit_with_usage_error},
    node::config::{check::ConfigCommand, layers::Layers, options::ServeArgs},
    transfer::Direction,
};
use crate::{
    core::{ring::Zone, types::NodeId},
    log,
};

/// The version, and the commit if `build.rs` or the builder has supplied it.
static VERSION: LazyLock<String> = LazyLock::new(|| match option_env!("KV_BUILD_COMMIT") {
    None | Some("") => env!("CARGO_PKG_VERSION").into(),
    Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
});

/// A leaderless, replicated key-value store that speaks the Redis protocol.
#[derive(Parser)]
#[command(name = "orrery", version = VERSION.as_str())]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node.
    Serve(ServeArgs),
    /// Check the configuration of a node.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Run a local cluster with one process per node, until Ctrl-C.
    Dev(node::dev::DevArgs),
    /// Create a CA, and TLS certificates for nodes and clients.
    Certs(node::certs::CertsArgs),
    /// Print the value of a key. Exits with 1 if the key does not exist, and with 4 on an error.
    Get {
        /// Key to read.
        key: OsString,
        /// Print the exact bytes of the value, without a newline. By default, non-printable bytes are escaped.
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Set the value of a key.
    Put {
        /// Key to write.
        key: OsString,
        /// Value to store [default: all of standard input, unmodified]
        value: Option<OsString>,
        /// Expire the key after this long, in seconds or with a unit.
        #[arg(long, value_name = "DURATION", value_parser = units::ttl)]
        ttl: Option<Duration>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete a key. Exits with 1 if the key does not exist, and with 4 on an error.
    Del {
        /// Key to delete.
        key: OsString,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the status of a node.
    Status {
        /// Print a summary of the node's state and pending work every second.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the members of the ring and their shares of the slots.
    Ring(ring::plan::RingArgs),
    /// Verify the data directory of a stopped node, without modifying it. Exits with 1 if it is corrupt.
    Check(node::check::CheckArgs),
    /// Back up a running cluster to a directory.
    Backup(backup::create::BackupArgs),
    /// Restore a backup into a cluster of any size. Records keep their versions, so newer values and deletes in the
    /// cluster win, unless --undelete or --overwrite is given.
    Restore(backup::restore::RestoreArgs),
    /// Copy string keys, with their expiry times, from Redis or Valkey. Exits with 3 if some keys cannot be copied.
    Import(transfer::TransferArgs),
    /// Copy keys, with their expiry times, to Redis or Valkey.
    Export(transfer::TransferArgs),
    /// Decommission a member: it hands over its data, leaves the ring and exits with 0.
    Leave {
        /// Id of the member, such as n4 [default: the connected node]
        node: Option<NodeId>,
        /// Decommission all members of this zone, in one change.
        #[arg(long, value_name = "NAME", conflicts_with = "node")]
        zone: Option<Zone>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove permanently failed members from the ring, and re-replicate their data.
    Evict {
        /// Ids of the members, such as n4.
        #[arg(required_unless_present = "zone")]
        nodes: Vec<NodeId>,
        /// Evict all members of this zone.
        #[arg(long, value_name = "NAME")]
        zone: Option<Zone>,
        /// Evict members even if they appear to be alive, or if the others lack the memory to take over. Live members hand
        /// over less data than with `leave`, and then rejoin.
        #[arg(long)]
        force: bool,
        /// Let the connected node evict without consensus, when a majority of the members or of some key's replicas has
        /// failed permanently. Data held only by the evicted members is lost.
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Assign zones and weights, and even out the members' shares, while the cluster serves.
    Rebalance(ring::rebalance::RebalanceArgs),
    /// Raise the cluster's limits on keys and values.
    Limits(ring::limits::LimitsArgs),
    /// Wait until a cluster that release 0.1.0 formed has enabled conditional writes.
    Upgrade {
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Cancel the membership change in progress, and the joins queued at the connected node. A node whose join is
    /// cancelled exits with 1.
    Cancel {
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Make an empty single-node cluster join another cluster. To start a new node that joins, use `orrery serve
    /// --join`.
    Join {
        /// Peer address of a member of the cluster to join.
        member: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Print a completion script for a shell.
    Completions {
        /// Shell to complete in.
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory.
    Man {
        /// Directory, created if missing.
        dir: PathBuf,
    },
}

impl Command {
    /// Returns whether the command was given `--json`.
    fn wants_json(&self) -> bool {
        match self {
            Command::Serve(_)
            | Command::Dev(_)
            | Command::Certs(_)
            | Command::Completions { .. }
            | Command::Man { .. } => false,
            Command::Config(ConfigCommand::Check(args)) => args.json,
            Command::Import(args) | Command::Export(args) => args.node.json,
            Command::Get { client, .. }
            | Command::Put { client, .. }
            | Command::Del { client, .. }
            | Command::Status { client, .. } => client.json,
            Command::Ring(args) => args.wants_json(),
            Command::Check(args) => args.wants_json(),
            Command::Backup(args) => args.wants_json(),
            Command::Restore(args) => args.wants_json(),
            Command::Rebalance(ring::rebalance::RebalanceArgs { change, .. })
            | Command::Limits(ring::limits::LimitsArgs { change, .. })
            | Command::Leave { change, .. }
            | Command::Evict { change, .. }
            | Command::Cancel { change }
            | Command::Upgrade { change }
            | Command::Join { change, .. } => change.node.json,
        }
    }
}

/// Runs the command line. Exits with 0 on success, 1 on failure or a missing key, 2 on invalid usage, 3 after an import,
/// an export or a restore that has left out keys, and 4 if `get` or `del` fails.
pub fn main() -> ExitCode {
    let (command, layers) = parse(std::env::args_os().collect());
    let wants_json = command.wants_json();
    let incomplete = match command {
        Command::Import(_) | Command::Export(_) | Command::Restore(_) => {
            client::omissions::OMITTED_KEYS
        }
        _ => 1,
    };
    let failed = match command {
        Command::Get { .. } | Command::Del { .. } => client::KEY_UNKNOWN,
        _ => 1,
    };

    let code = match run(command, &layers) {
        Err(error) if wants_json => {
            // The exit code reports the failure even if the output cannot be written.
            let _ = client::print_line(&serde_json::json!({ "error": format!("{error:#}") }));
            ExitCode::from(failed)
        }
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(incomplete),
        Err(error) => {
            client::print_diagnostic(&format_args!("error: {error:#}"));
            ExitCode::from(failed)
        }
    };
    log::flush();
    code
}

/// Parses the command line. A command that takes the options of a node also gets those from the variables and the file.
fn parse(mut arguments: Vec<OsString>) -> (Command, Layers) {
    // A flag may require an option from a lower layer, so errors are left to the second pass.
    let flags = lenient(Cli::command()).ignore_errors(true).try_get_matches_from(&arguments).ok();
    let node_flags = match flags.as_ref().and_then(clap::ArgMatches::subcommand) {
        Some(("serve", flags)) => Some(flags),
        Some(("config", config)) => config.subcommand_matches("check"),
        _ => None,
    };
    let layers = node_flags.map_or_else(|| Ok(Layers::defaults()), Layers::resolve);
    let layers =
        layers.unwrap_or_else(|error| exit_with_usage_error(log::Escaped(format!("{error:#}"))));
    arguments.extend(layers.flags());
    let matches = lenient(Cli::command()).get_matches_from(arguments);
    (Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command, layers)
}

/// Runs a command. Returns false if it found no key, or could do only part of its work.
fn run(command: Command, layers: &Layers) -> Result<bool> {
    match command {
        Command::Serve(args) => node::serve::run(&args, layers),
        Command::Config(ConfigCommand::Check(args)) => node::config::check::run(&args, layers),
        Command::Dev(args) => node::dev::run(&args),
        Command::Certs(args) => node::certs::run(&args),
        Command::Get { key, raw, client } => client::get(&client, key.as_bytes(), raw),
        Command::Put { key, value, ttl, client } => {
            let value = value.as_ref().map(|value| value.as_bytes());
            client::put(&client, key.as_bytes(), value, ttl)
        }
        Command::Del { key, client } => client::delete(&client, key.as_bytes()),
        Command::Status { watch, client } => client::status(&client, watch),
        Command::Ring(args) => ring::plan::run(&args),
        Command::Check(args) => node::check::run(&args),
        Command::Backup(args) => backup::create::run(&args),
        Command::Restore(args) => backup::restore::run(&args),
        Command::Leave { zone: Some(zone), change, .. } => {
            ring::membership::leave_zone(&zone, &change)
        }
        Command::Leave { node, zone: None, change } => ring::membership::leave(node, &change),
        Command::Evict { nodes, zone, force, accept_loss, change } => {
            ring::membership::evict((&nodes, zone.as_ref()), force, accept_loss, &change)
        }
        Command::Rebalance(args) => ring::rebalance::run(&args),
        Command::Limits(args) => ring::limits::run(&args),
        Command::Upgrade { change } => ring::membership::upgrade(&change),
        Command::Cancel { change } => ring::membership::cancel(&change),
        Command::Join { member, change } => ring::membership::join(&member, &change),
        Command::Import(args) => transfer::run(&args, Direction::Import),
        Command::Export(args) => transfer::run(&args, Direction::Export),
        Command::Completions { shell } => manual::completions(Cli::command(), shell),
        Command::Man { dir } => manual::man_pages(Cli::command(), &dir),
    }
}

/// Makes clap accept a choice in any letter case. It also parses a negative number as a value, so that the error names
/// the valid range instead of an unknown option.
fn lenient(command: clap::Command) -> clap::Command {
    let allow = |arg: clap::Arg| {
        if arg.get_action().takes_values() {
            arg.allow_negative_numbers(true).ignore_case(true)
        } else {
            arg
        }
    };
    command.mut_args(allow).mut_subcommands(lenient)
}
