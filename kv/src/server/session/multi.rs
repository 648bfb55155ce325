//! MULTI and related commands. Transactions are not supported, and a client must not believe that one ran. Clients send
//! MULTI, the commands and EXEC together, so rejecting MULTI alone would not stop the commands. Instead MULTI succeeds,
//! each command in the block is rejected with the reason, and EXEC reports that the transaction was discarded.

use super::{MultiState, Session};
use crate::resp::{
    codec::reply,
    command::{Command, Transaction},
};

impl Session {
    /// Returns the command, or rejects it and returns `None` if it is inside a MULTI block.
    pub(crate) fn reject_in_multi<'a>(&mut self, command: Command<'a>) -> Option<Command<'a>> {
        let is_allowed = match &command {
            Command::Transaction(
                Transaction::Multi | Transaction::Exec | Transaction::Discard | Transaction::Watch,
            )
            | Command::Quit
            | Command::Reset => true,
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
            | Command::Slow(_)
            | Command::Help(_)
            | Command::Ping(_)
            | Command::Echo(_)
            | Command::Hello(..)
            | Command::Commands(_)
            | Command::Info(_)
            | Command::Client(_)
            | Command::Accepted
            | Command::ConfigGet(_)
            | Command::Dbsize
            | Command::Scan(_)
            | Command::Keys(_)
            | Command::RandomKey
            | Command::Flush
            | Command::Transaction(Transaction::Unwatch)
            | Command::Consistency { .. }
            | Command::RecordsList { .. }
            | Command::RecordsRestore(..)
            | Command::Ring(_) => false,
        };
        if self.multi.is_none() || is_allowed {
            return Some(command);
        }
        self.refuse(
            &"ERR transactions are not supported: every command is rejected until EXEC or DISCARD; send it without MULTI",
        );
        None
    }

    /// Runs MULTI, EXEC, DISCARD, WATCH or UNWATCH, with Redis's error messages where they exist.
    pub(crate) fn transaction(&mut self, command: Transaction) {
        let result = match (command, self.multi) {
            (Transaction::Multi, None) => {
                self.multi = Some(MultiState::default());
                Ok("OK")
            }
            (Transaction::Multi, Some(_)) => Err("ERR MULTI calls can not be nested"),
            (Transaction::Exec, None) => Err("ERR EXEC without MULTI"),
            (Transaction::Exec, Some(multi)) => {
                self.multi = None;
                if !multi.is_aborted {
                    // An empty block succeeds.
                    return self.reply_with(|out, _| reply::array(out, 0));
                }
                Err("EXECABORT Transaction discarded because of previous errors.")
            }
            (Transaction::Discard, None) => Err("ERR DISCARD without MULTI"),
            (Transaction::Discard, Some(_)) => {
                self.multi = None;
                Ok("OK")
            }
            (Transaction::Watch, None) => {
                Err("ERR transactions are not supported: WATCH has no effect")
            }
            (Transaction::Watch, Some(_)) => Err("ERR WATCH inside MULTI is not allowed"),
            // No key is ever watched. Inside a MULTI block, UNWATCH was rejected earlier.
            (Transaction::Unwatch, _) => Ok("OK"),
        };
        self.reply_with(|out, _| match result {
            Ok(text) => reply::simple(out, text),
            Err(text) => reply::error(out, text),
        });
    }
}
