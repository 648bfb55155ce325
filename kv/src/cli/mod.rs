//! The command line.

mod args;
mod backup;
mod client;
mod node;
pub mod ring;
mod signals;

use std::{ffi::OsString, os::unix::ffi::OsStrExt as _, process::ExitCode};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::args::{ChangeArgs, ClientArgs};
use crate::{core::types::NodeId, log};

/// A leaderless, replicated key-value store that speaks the Redis protocol.
#[derive(Parser)]
#[command(name = "orrery", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node.
    Serve(node::serve::ServeArgs),
    /// Run a cluster on this machine, each node a process of its own. Ctrl-C ends all.
    Dev(node::dev::DevArgs),
    /// Print the value of a key. Exits with 1 if there is none.
    Get {
        /// The key.
        key: OsString,
        /// Print the bytes of the value as they are, and nothing else. Without it, bytes that are no text are escaped.
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Store a value.
    Put {
        /// The key.
        key: OsString,
        /// The value. Without it, the standard input is read to its end, and taken as it is.
        value: Option<OsString>,
        /// Seconds until the value expires.
        #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
        ttl: Option<u64>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete a key. Exits with 1 if it had no value.
    Del {
        /// The key.
        key: OsString,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the status of a node.
    Status {
        /// Print its state and its remaining work every second, in a few lines.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the ring: its members, and their shares of it.
    Ring(ring::plan::RingArgs),
    /// Examine the data folder of a node that does not run, and say what it holds and whether it is whole. Writes nothing.
    /// Exits with 1 if something is damaged.
    Check(node::check::CheckArgs),
    /// Back up the cluster into a folder, or resume a backup. The cluster serves meanwhile.
    Backup(backup::create::BackupArgs),
    /// Write a backup into a cluster of any size. Each record keeps its version: what is newer in the cluster stays,
    /// deletes included, unless --undelete or --overwrite is given.
    Restore(backup::restore::RestoreArgs),
    /// Let a member hand over what it holds, and leave the ring. Its process ends with 0.
    Leave {
        /// The member. By default, the connected node.
        node: Option<NodeId>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Remove members that are gone for good from the ring: the others replace them.
    Evict {
        /// The members.
        #[arg(required = true)]
        nodes: Vec<NodeId>,
        /// Evict them even if they seem alive: they hand over less than with `leave`, and rejoin.
        #[arg(long)]
        force: bool,
        /// Let the connected node decide alone, because so many are gone for good that the others cannot: no majority
        /// of the members is left, or of some keys' owners. What only they held is lost.
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Cancel the change of the ring that is under way, and the joins that wait for their turn at the connected node. A
    /// process whose join is cancelled exits with 1.
    Cancel {
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Let a node that is alone and empty join another cluster. (To start a node that joins: orrery
    /// serve --join.)
    Join {
        /// The peer address of a member.
        member: String,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

impl Command {
    /// Whether what a command has to say is for a program.
    fn wants_json(&self) -> bool {
        match self {
            Command::Serve(_) | Command::Dev(_) => false,
            Command::Get { client, .. }
            | Command::Put { client, .. }
            | Command::Del { client, .. }
            | Command::Status { client, .. } => client.json,
            Command::Ring(args) => args.wants_json(),
            Command::Check(args) => args.wants_json(),
            Command::Backup(args) => args.wants_json(),
            Command::Restore(args) => args.wants_json(),
            Command::Leave { change, .. }
            | Command::Evict { change, .. }
            | Command::Cancel { change }
            | Command::Join { change, .. } => change.node.json,
        }
    }
}

/// Runs the command line. Exit codes: 0 done, 1 absent or failed, 2 wrong usage.
pub fn main() -> ExitCode {
    let matches = taking_negative_numbers(Cli::command()).get_matches();
    let command = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command;
    let wants_json = command.wants_json();
    let done = match command {
        Command::Serve(args) => node::serve::run(args),
        Command::Dev(args) => node::dev::run(&args),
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
        Command::Leave { node, change } => ring::membership::leave(node, &change),
        Command::Evict { nodes, force, accept_loss, change } => {
            ring::membership::evict(&nodes, force, accept_loss, &change)
        }
        Command::Cancel { change } => ring::membership::cancel(&change),
        Command::Join { member, change } => ring::membership::join(&member, &change),
    };
    let code = match done {
        Err(error) if wants_json => {
            // A reader that went away is no error of ours.
            let _ = client::say(&serde_json::json!({ "error": format!("{error:#}") }));
            ExitCode::from(1)
        }
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            client::tell(&format_args!("error: {error:#}"));
            ExitCode::from(1)
        }
    };
    log::flush();
    code
}

/// A number below zero is a value that is refused with its bounds, not an unknown option.
fn taking_negative_numbers(command: clap::Command) -> clap::Command {
    let take = |arg: clap::Arg| match arg.get_action().takes_values() {
        true => arg.allow_negative_numbers(true),
        false => arg,
    };
    command.mut_args(take).mut_subcommands(taking_negative_numbers)
}

released_names!(cli);
