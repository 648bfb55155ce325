//! The command line.

mod backup;
mod check;
mod client;
mod dev;
mod members;
mod parts;
pub mod plot;
mod restore;
mod ring;
mod serve;
mod view;
mod written;

use std::{ffi::OsString, os::unix::ffi::OsStrExt as _, process::ExitCode};

use anyhow::Result;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::{
    core::{
        quorum::Level,
        types::{NodeId, is_address},
    },
    log,
};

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
    Serve(serve::ServeArgs),
    /// Run a cluster on this machine, each node a process of its own. Ctrl-C ends all.
    Dev(dev::DevArgs),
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
    Ring(ring::RingArgs),
    /// Examine the data folder of a node that does not run, and say what it holds and whether it is whole. Writes nothing.
    /// Exits with 1 if something is damaged.
    Check(check::CheckArgs),
    /// Back up the cluster into a folder, or resume a backup. The cluster serves meanwhile.
    Backup(backup::BackupArgs),
    /// Write a backup into a cluster of any size. Each record keeps its version: what is newer in the cluster stays,
    /// deletes included, unless --undelete or --overwrite is given.
    Restore(restore::RestoreArgs),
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

/// How a command reaches a node.
#[derive(Args)]
struct ClientArgs {
    /// The node's address for clients.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = client_address)]
    connect: String,
    /// What to wait for: one, session (here the same as one: this connection ends at once), quorum, all or
    /// linearizable. By default, what the node uses.
    #[arg(long)]
    level: Option<Level>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// How an operator reaches a node.
#[derive(Args)]
struct NodeArgs {
    /// The node's address for clients.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = client_address)]
    connect: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// How an operator changes the ring.
#[derive(Args)]
struct ChangeArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Do not wait until the ring shows it.
    #[arg(long)]
    no_wait: bool,
}

/// Runs the command line. Exit codes: 0 done, 1 absent or failed, 2 wrong usage.
pub fn main() -> ExitCode {
    let matches = taking_negative_numbers(Cli::command()).get_matches();
    let command = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command;
    let wants_json = command.wants_json();
    let done = match command {
        Command::Serve(args) => serve::run(args),
        Command::Dev(args) => dev::run(&args),
        Command::Get { key, raw, client } => client::get(&client, key.as_bytes(), raw),
        Command::Put { key, value, ttl, client } => {
            let value = value.as_ref().map(|value| value.as_bytes());
            client::put(&client, key.as_bytes(), value, ttl)
        }
        Command::Del { key, client } => client::delete(&client, key.as_bytes()),
        Command::Status { watch, client } => client::status(&client, watch),
        Command::Ring(args) => ring::run(&args),
        Command::Check(args) => check::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Leave { node, change } => members::leave(node, &change),
        Command::Evict { nodes, force, accept_loss, change } => {
            members::evict(&nodes, force, accept_loss, &change)
        }
        Command::Cancel { change } => members::cancel(&change),
        Command::Join { member, change } => members::join(&member, &change),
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

/// Ends this process as clap does where arguments make no sense.
fn wrong_usage(why: impl std::fmt::Display) -> ! {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{why}\n")).exit()
}

/// Why a text is no address that could be used.
#[derive(Debug, thiserror::Error)]
enum AddressError {
    #[error("expected a host and a port, such as 127.0.0.1:7001")]
    OfClients,
    #[error("expected a host and a port, such as 10.0.0.1:17001; peers cannot use port 0")]
    OfPeers,
    #[error("others connect to it: give one address of this machine, not all of them")]
    Wildcard,
}

/// An address at which somebody listens.
fn client_address(text: &str) -> Result<String, AddressError> {
    match is_address(text) {
        true => Ok(text.to_string()),
        false => Err(AddressError::OfClients),
    }
}

/// Acts, on a thread of its own, at the first signal that asks this process to end. From its return on no such
/// signal ends the process otherwise.
fn on_signal(act: impl FnOnce() + Send + 'static) -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate, mut hangup) = {
        let _inside = runtime.enter();
        let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?;
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, hangup)
    };
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                Some(_) = async { hangup.as_mut()?.recv().await } => {}
            }
        });
        act();
    });
    Ok(())
}

/// Whether this process is to outlive its terminal, as with nohup. Where that is not known, it is.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & 1 != 0)
}
