//! The connection to one server of a transfer, with its retries.

use std::{thread, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};

use super::info::{Info, Side};
use crate::{
    cli::client::{
        AccessDenied, Connection, OptionNames,
        advice::{self, Attempt},
        print_diagnostic,
    },
    client::options::Credentials,
    resp::codec::reply_parser::RespValue,
};

/// Errors after which a command is sent again. All commands of a transfer are idempotent.
const TRANSIENT: [&str; 7] =
    ["BUSY", "CLUSTERDOWN", "LOADING", "PAUSED", "TIMEOUT", "TRYAGAIN", "UNAVAILABLE"];
const MAX_ATTEMPTS: u32 = 6;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// How to connect to the servers of one side.
#[derive(Clone)]
pub struct Dialer {
    pub credentials: Credentials,
    pub names: OptionNames,
    pub reply_timeout: Duration,
    pub db: u32,
    pub side: Side,
    pub skips_info: bool,
}

impl Dialer {
    fn open(&self, address: &str) -> Result<(Connection, Info)> {
        let mut connection =
            Connection::open(&self.credentials, address, self.names, self.reply_timeout)?;
        let info = if self.skips_info {
            Info::from_handshake(&mut connection)?
        } else {
            Info::request(&mut connection)?
        };
        if self.db != 0
            && let RespValue::Error(error) =
                connection.request(&["SELECT", &self.db.to_string()])?
        {
            bail!("cannot use --redis-db {}: {error}", self.db);
        }
        Ok((connection, info))
    }
}

pub struct Server {
    pub address: String,
    /// Its INFO at the start of the run.
    pub info: Info,
    connection: Connection,
    dialer: Dialer,
}

impl Server {
    pub fn connect(dialer: &Dialer, address: &str) -> Result<Self> {
        let (connection, info) = dialer.open(address)?;
        Ok(Self { address: address.into(), info, connection, dialer: dialer.clone() })
    }

    /// Checks that the server has kept its keys since the start of the run.
    pub fn verify(&mut self) -> Result<()> {
        if self.dialer.skips_info {
            print_diagnostic(&format_args!(
                "warning: {} was not checked for evictions, flushes or stale data (--redis-no-info)",
                self.address
            ));
            return Ok(());
        }
        let info = Info::request(&mut self.connection).or_else(|error| self.reconnect(error))?;
        info.check_since(&self.info, self.dialer.side)?;
        let changes = |info: &Info| info.number("rdb_changes_since_last_save");
        if self.dialer.side == Side::Source && changes(&info) > changes(&self.info) {
            print_diagnostic(&format_args!(
                "warning: {} received writes during the run, which may not be copied",
                self.address
            ));
        }
        Ok(())
    }

    pub fn request(&mut self, command: &[&[u8]]) -> Result<RespValue> {
        Ok(self.call(&[command.to_vec()])?.pop().expect("one reply per command"))
    }

    /// Sends an optional command, whose reply may be an error. Returns `None` if the user may not run it.
    pub fn probe(&mut self, command: &[&[u8]]) -> Result<Option<RespValue>> {
        match self.pipeline(&[command.to_vec()]) {
            Err(error) if error.is::<AccessDenied>() => Ok(None),
            replies => Ok(replies.with_context(|| self.address.clone())?.pop()),
        }
    }

    /// Pipelines commands, and repeats them after a transient error. The only error among the replies is WRONGTYPE.
    pub fn call(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<RespValue>> {
        for attempt in 1.. {
            let replies = self.pipeline(commands).with_context(|| self.address.clone())?;
            let error = replies.iter().find_map(|reply| match reply {
                RespValue::Error(error) if !error.starts_with("WRONGTYPE") => Some(error),
                _ => None,
            });
            let Some(error) = error else { return Ok(replies) };
            let address = &self.address;
            let code = error.split(' ').next().unwrap_or_default();
            ensure!(
                !["MOVED", "ASK"].contains(&code),
                "{address} replied {error}: the cluster is moving slots; wait until it has finished"
            );
            ensure!(
                TRANSIENT.contains(&code) && attempt < MAX_ATTEMPTS,
                "{address} replied {}",
                advice::adapt(error, Attempt::Other)
            );
            thread::sleep(FIRST_BACKOFF * 2_u32.pow(attempt - 1));
        }
        unreachable!("the last attempt returns")
    }

    /// Redis closes a connection that is idle, or whose replies exceed its output buffer limit. So each new connection
    /// gets shorter pipelines.
    fn pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<RespValue>> {
        let mut replies = Vec::new();
        let mut window = commands.len();
        let mut attempt = 1;
        while replies.len() < commands.len() {
            let rest = &commands[replies.len()..];
            match self.connection.pipeline(&rest[..window.min(rest.len())]) {
                Ok(more) => replies.extend(more),
                Err(error) if attempt == MAX_ATTEMPTS => {
                    return Err(error.context(
                        "the connection fails repeatedly; check client-output-buffer-limit",
                    ));
                }
                Err(error) => {
                    self.reconnect(error)?;
                    window = window.div_ceil(8);
                    attempt += 1;
                }
            }
        }
        Ok(replies)
    }

    /// Replaces a failed connection. A cursor and the written keys are valid only in the same process, so a server that
    /// does not identify its process is not resumed.
    fn reconnect(&mut self, cause: anyhow::Error) -> Result<Info> {
        if cause.is::<AccessDenied>() || self.info.text("run_id").is_none() {
            return Err(cause);
        }
        let (connection, info) = self.dialer.open(&self.address).context("lost the connection")?;
        info.check_since(&self.info, self.dialer.side)?;
        self.connection = connection;
        Ok(info)
    }
}
