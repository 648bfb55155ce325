//! Who is let in, and for which commands.

use std::time::Duration;

use crate::resp::command::{Command, RingCommand, client::ClientCommand};

/// What is refused while no node serves. Nothing was done.
pub const LOADING: &str = "LOADING this node does not serve now: it is starting, joining a ring, or ending; nothing \
                           was done; ask another node, or retry";
/// How long one who was let in for an operator's commands alone may take for each.
const OPERATOR_IDLE: Duration = Duration::from_secs(2);

/// Whether a connection is within the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It is.
    Client,
    /// It is one too many, and may do what an operator does to find out why.
    Operator,
}

/// What a command asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// Records: a node has to serve.
    Data,
    /// A change of the ring: a node has to serve, and operators may always ask for it.
    Change,
    /// What an operator looks at, or decides for this node alone, whatever the state of the process: a node that waits
    /// for a majority that is gone for good has to be told so.
    Look,
    /// The connection itself.
    Connection,
}

/// What a command asks for.
pub fn concern(command: &Command<'_>) -> Concern {
    match command {
        Command::Get(_)
        | Command::Set(..)
        | Command::Del(_)
        | Command::Exists(_)
        | Command::Mget(_)
        | Command::Mset(_)
        | Command::Look(..)
        | Command::Left(..)
        | Command::Cluster(_)
        | Command::Wait
        | Command::Time
        | Command::RecordsList { .. }
        | Command::RecordsRestore(..)
        | Command::Scan(_)
        | Command::Keys(_)
        | Command::RandomKey
        | Command::Flush
        | Command::Dbsize => Concern::Data,
        Command::Ring(RingCommand::Show | RingCommand::Evict { accept_loss: true, .. })
        | Command::Info(_)
        | Command::Slow(_)
        | Command::Client(
            ClientCommand::Info | ClientCommand::List(_) | ClientCommand::Kill { .. },
        )
        | Command::Ping(_)
        | Command::Quit => Concern::Look,
        Command::Ring(
            RingCommand::Leave(_)
            | RingCommand::Evict { .. }
            | RingCommand::Cancel
            | RingCommand::Join(_),
        ) => Concern::Change,
        Command::Echo(_)
        | Command::Hello(..)
        | Command::Commands(_)
        | Command::Help(_)
        | Command::Client(
            ClientCommand::SetName(_)
            | ClientCommand::GetName
            | ClientCommand::SetInfo(..)
            | ClientCommand::Id
            | ClientCommand::Reply(_)
            | ClientCommand::Deadline(_),
        )
        | Command::Accepted
        | Command::ConfigGet(_)
        | Command::Transaction(_)
        | Command::Reset
        | Command::Consistency { .. } => Concern::Connection,
    }
}

impl Admission {
    /// How long a connection may be silent.
    pub fn patience(self) -> Option<Duration> {
        match self {
            Admission::Client => None,
            Admission::Operator => Some(OPERATOR_IDLE),
        }
    }
}
