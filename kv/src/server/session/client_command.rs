//! The `CLIENT` command: inspects, configures and closes connections.

use super::Session;
use crate::{
    resp::{
        codec::reply,
        command::client::{ClientCommand, Filter, Library, Replies},
    },
    server::state::connections::{Buffers, Connection},
};

/// Maximum length of a connection name, library name or library version, in bytes.
const MOST_NAME: usize = 256;

impl Session {
    pub(in crate::server) fn client(&mut self, command: ClientCommand<'_>) {
        // The last command is normally recorded after the input is drained, which is too late for these two to report
        // it.
        match command {
            ClientCommand::Info => self.connection.did("client|info"),
            ClientCommand::List(_) => self.connection.did("client|list"),
            _ => {}
        }
        match command {
            ClientCommand::SetName(name) => {
                let named = self.set_name(name);
                self.done(named);
            }
            ClientCommand::GetName => {
                let name = self.connection.say(|said| said.name.clone());
                self.literal(|out, dialect| match name.is_empty() {
                    true => reply::null(out, dialect),
                    false => reply::bulk(out, name.as_bytes()),
                });
            }
            ClientCommand::SetInfo(what, text) => {
                let (place, name) = match what {
                    Library::Name => (0, "lib-name"),
                    Library::Version => (1, "lib-ver"),
                };
                let text = checked(text, name);
                let said = text.map(|text| self.connection.say(|said| said.library[place] = text));
                self.done(said);
            }
            ClientCommand::Id => {
                let number = usize::try_from(self.connection.number).unwrap_or(usize::MAX);
                self.literal(|out, _| reply::integer(out, number));
            }
            ClientCommand::Reply(wanted) => self.reply(wanted),
            ClientCommand::Deadline(deadline) => {
                self.pipeline.deadline = deadline;
                self.done(Ok(()));
            }
            ClientCommand::Info => {
                let line = self.line(&self.connection) + "\n";
                self.literal(|out, dialect| reply::verbatim(out, &line, dialect));
            }
            ClientCommand::List(filter) => {
                let found = self.door.connections.found(&filter, self.door.client_address);
                let lines = found.iter().map(|connection| self.line(connection) + "\n");
                let text: String = lines.collect();
                self.literal(|out, dialect| reply::verbatim(out, &text, dialect));
            }
            ClientCommand::Kill { filter, skips_me, is_old } => {
                self.kill(&filter, skips_me, is_old)
            }
        }
    }

    /// Publishes the sizes of this session's buffers for CLIENT LIST.
    pub(super) fn report_buffers(&self) {
        let buffers = Buffers {
            input: self.input.len(),
            input_free: self.input.capacity() - self.input.len(),
            arguments: self.parser.held(),
            output: self.output.len(),
            output_capacity: self.output.capacity(),
            queued_replies: self.pipeline.len(),
            queued_bytes: self.pipeline.held(),
            is_in_multi: self.block.is_some(),
        };
        self.connection.set_buffers(buffers);
    }

    fn line(&self, connection: &Connection) -> String {
        let held = self.door.memory.held_by(connection.number);
        connection.line(self.door.client_address, held)
    }

    /// Sets the connection's name.
    pub(in crate::server) fn set_name(&mut self, name: &[u8]) -> Result<(), String> {
        let name = checked(name, "Client names")?;
        self.connection.say(|said| said.name = name);
        Ok(())
    }

    fn done(&mut self, result: Result<(), String>) {
        self.literal(|out, _| match &result {
            Ok(()) => reply::simple(out, "OK"),
            Err(why) => reply::error(out, why),
        });
    }

    /// Runs `CLIENT REPLY`. Only `ON` gets a reply itself.
    fn reply(&mut self, wanted: Replies) {
        // SKIP has no effect while replies are off.
        if (self.replies_wanted, wanted) != (Replies::Off, Replies::Skip) {
            self.replies_wanted = wanted;
        }
        self.pipeline.mutes = wanted != Replies::On;
        self.done(Ok(()));
    }

    /// Closes the matching connections. Their clients still get the replies to in-flight commands if they read
    /// promptly, because many libraries resend a write whose reply was lost.
    fn kill(&mut self, filter: &Filter<'_>, skips_me: bool, is_old: bool) {
        let me = self.connection.number;
        let found = self.door.connections.found(filter, self.door.client_address);
        let found = found.iter().map(|connection| connection.number);
        let found = found.filter(|number| !skips_me || *number != me);
        // Of two concurrent kills, only the one that removes a connection counts it.
        let found: Vec<u64> = found.filter(|number| self.door.connections.end(*number)).collect();
        found.iter().for_each(|number| self.door.memory.ask_to_end(*number));
        self.literal(|out, _| match (is_old, found.len()) {
            (true, 0) => reply::error(out, "ERR No such client"),
            (true, _) => reply::simple(out, "OK"),
            (false, count) => reply::integer(out, count),
        });
    }
}

/// Validates a name. `field` names it in the error.
fn checked(name: &[u8], what: &str) -> Result<String, String> {
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(format!("ERR {what} cannot contain spaces, newlines or special characters."));
    }
    match name.len() {
        ..=MOST_NAME => Ok(String::from_utf8_lossy(name).into_owned()),
        size => Err(format!("ERR name of {size} bytes exceeds the limit of {MOST_NAME}")),
    }
}
