//! The blocking RESP connection that all commands share.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{TcpStream, ToSocketAddrs as _},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::{Buf as _, BytesMut};
use rustix::net::sockopt;
use rustls::ClientConnection;

use crate::{
    cli::args::ConnectArgs,
    client::options::Credentials,
    resp::codec::{reply, reply_parser::RespValue},
    tls::{Connector, server_name},
};

/// Bytes per socket read.
const READ_BYTES: usize = 64 * 1024;

/// A node has rejected the credentials or the certificate, or the command cannot use its own. Nothing was applied, and
/// retrying does not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AccessDenied(String);

/// The options that errors about a connection point to.
#[derive(Clone, Copy)]
pub struct OptionNames {
    pub address: &'static str,
    pub user: &'static str,
    pub password: &'static str,
    pub timeout: &'static str,
    /// Advice for a server that has never replied, if there is a likelier cause than those of a node.
    pub no_reply: Option<&'static str>,
}

impl OptionNames {
    /// The options of a connection to a node.
    pub const NODE: Self = Self {
        address: "--connect",
        user: "--user",
        password: "--password-file or ORRERY_PASSWORD",
        timeout: "--reply-timeout",
        no_reply: None,
    };
}

pub struct Connection {
    names: OptionNames,
    /// The timeout of each read and write of the socket.
    timeout: Duration,
    socket: TcpStream,
    tls: Option<(ClientConnection, Connector)>,
    /// Received bytes that are not parsed yet.
    input: BytesMut,
    /// Whether the server has replied before, which shows that this is a node's client port.
    has_replied: bool,
}

/// Both directions of a connection.
trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

impl Connection {
    /// Connects to the node that the arguments name.
    pub fn connect(args: &ConnectArgs) -> Result<Self> {
        Self::connect_to(args, args.address(), OptionNames::NODE)
    }

    /// Like [`Connection::connect`], with the time that is left of a command's `--timeout` as the reply timeout.
    pub fn connect_within(args: &ConnectArgs, time_left: Duration) -> Result<Self> {
        let credentials = args.credentials().map_err(|error| AccessDenied(format!("{error:#}")))?;
        let names = OptionNames { timeout: "--timeout", ..OptionNames::NODE };
        Self::open(credentials, args.address(), names, time_left)
    }

    /// Connects to a node's client address, with the credentials in the arguments.
    pub fn connect_to(args: &ConnectArgs, address: &str, names: OptionNames) -> Result<Self> {
        let credentials = args.credentials().map_err(|error| AccessDenied(format!("{error:#}")))?;
        Self::open(credentials, address, names, args.reply_timeout)
    }

    /// Connects to any server that speaks the Redis protocol. `timeout` applies to connecting, and to each send and receive.
    pub(crate) fn open(
        credentials: &Credentials,
        address: &str,
        names: OptionNames,
        timeout: Duration,
    ) -> Result<Self> {
        let mut socket = dial(address, names, timeout)?;
        let tls = credentials.tls.clone().map(|connector| -> Result<_> {
            let mut session =
                ClientConnection::new(connector.config.clone(), server_name(address)?)?;
            let handshake = session.complete_io(&mut socket);
            handshake.map_err(|error| {
                explain(
                    connector.files.explain_handshake(error).into(),
                    names.no_reply.is_none(),
                    names,
                    timeout,
                )
            })?;
            Ok((session, connector))
        });
        let tls =
            tls.transpose().with_context(|| format!("TLS handshake with {address} failed"))?;
        let mut connection =
            Self { names, timeout, socket, tls, input: BytesMut::new(), has_replied: false };
        if let Some(auth) = &credentials.auth {
            connection.log_in(auth)?;
        }
        Ok(connection)
    }

    /// Sends an encoded `AUTH user password`. Redis before 6 has no users, and takes only the password.
    fn log_in(&mut self, auth: &[u8]) -> Result<()> {
        use RespValue::{All, Bytes, Error};
        self.send(auth)?;
        let Error(mut error) = self.next_reply()? else { return Ok(()) };
        ensure!(error.starts_with("ERR wrong number of arguments"), error);
        if let Some((All(words), _)) = RespValue::read(auth)?
            && let [Bytes(command), Bytes(user), Bytes(password)] = &words[..]
            && user == b"default"
        {
            let Error(second) = self.request(&[command, password])? else { return Ok(()) };
            error = second;
        }
        let OptionNames { user, password, .. } = self.names;
        bail!(AccessDenied(format!("{error}; check {password}, and omit {user} before Redis 6")))
    }

    /// Sends a command and returns its reply.
    pub fn request(&mut self, command: &[impl AsRef<[u8]>]) -> Result<RespValue> {
        let mut answers = self.pipeline(&[command])?;
        Ok(answers.pop().expect("one reply per command"))
    }

    /// Pipelines commands and returns their replies, in order.
    pub fn pipeline<W: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[W]>],
    ) -> Result<Vec<RespValue>> {
        let mut out = Vec::new();
        for command in commands.iter() {
            reply::command(&mut out, command.as_ref());
        }
        self.send(&out)?;
        commands.iter().map(|_| self.next_reply()).collect()
    }

    fn with_stream<T>(
        &mut self,
        call: impl FnOnce(&mut dyn Duplex) -> io::Result<T>,
    ) -> io::Result<T> {
        match &mut self.tls {
            Some((session, connector)) => call(&mut rustls::Stream::new(session, &mut self.socket))
                .map_err(|error| connector.files.explain(error)),
            None => call(&mut self.socket),
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let sent = self.with_stream(|stream| stream.write_all(bytes).and_then(|()| stream.flush()));
        // A server that rejects our certificate may have closed already, and its alert says why.
        if sent.is_err() && !self.has_replied {
            self.read_alert()?;
        }
        sent.map_err(|error| name_timeout(error, self.names, self.timeout))
            .context("failed to send the command")
    }

    fn read_alert(&mut self) -> Result<()> {
        if let Some((session, connector)) = &mut self.tls
            && session.read_tls(&mut self.socket).is_ok()
            && let Err(alert) = session.process_new_packets()
        {
            bail!(AccessDenied(connector.files.explain(io::Error::other(alert)).to_string()));
        }
        Ok(())
    }

    fn next_reply(&mut self) -> Result<RespValue> {
        let has_replied = std::mem::replace(&mut self.has_replied, true);
        let reply = self.read_reply().map_err(|error| {
            // Zero linger discards unsent data on close: a write must not reach the node after this process has exited.
            let _ = sockopt::set_socket_linger(&self.socket, Some(Duration::ZERO));
            explain(error, has_replied, self.names, self.timeout)
        })?;
        let OptionNames { user, password, .. } = self.names;
        let RespValue::Error(error) = &reply else { return Ok(reply) };
        bail!(AccessDenied(match error.split(' ').next() {
            Some("NOAUTH") => format!("{error} Use {password}, and {user}"),
            Some("WRONGPASS") => format!("{error} Check {user}, and {password}"),
            Some("NOPERM") => error.clone(),
            _ => return Ok(reply),
        }))
    }

    fn read_reply(&mut self) -> Result<RespValue> {
        loop {
            if let Some((answer, size)) = RespValue::read(&self.input)? {
                self.input.advance(size);
                return Ok(answer);
            }
            let filled = self.input.len();
            let mut input = std::mem::take(&mut self.input);
            input.resize(filled + READ_BYTES, 0);
            let read = self.with_stream(|stream| stream.read(&mut input[filled..]));
            input.truncate(filled + *read.as_ref().unwrap_or(&0));
            self.input = input;
            match read {
                // A socket with a timeout reports this after SIGSTOP and SIGCONT, even without a signal handler.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    bail!("connection closed")
                }
                read => ensure!(read? > 0, "connection closed"),
            }
        }
    }
}

fn dial(address: &str, names: OptionNames, timeout: Duration) -> Result<TcpStream> {
    let addresses =
        address.to_socket_addrs().with_context(|| format!("cannot resolve {address}"))?;
    // A hostname such as localhost may resolve to several addresses.
    let mut result = Err(anyhow!("cannot resolve {address}"));
    for socket_address in addresses {
        result = TcpStream::connect_timeout(&socket_address, timeout)
            .map_err(|error| name_timeout(error, names, timeout));
        if result.is_ok() {
            break;
        }
    }
    let socket = result.with_context(|| {
        format!("cannot connect to {address}; is the node running? (see {})", names.address)
    })?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    // A command follows the last message of a TLS handshake at once.
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn is_timeout(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// Describes a timeout with the option that lengthens it. Any other error stays as it is.
fn name_timeout(error: io::Error, names: OptionNames, timeout: Duration) -> anyhow::Error {
    if is_timeout(error.kind()) {
        anyhow!("timed out after {} s ({})", timeout.as_secs_f64(), names.timeout)
    } else {
        error.into()
    }
}

/// Explains why there is no reply.
fn explain(
    error: anyhow::Error,
    has_replied: bool,
    names: OptionNames,
    timeout: Duration,
) -> anyhow::Error {
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    let error = if kind.is_some_and(is_timeout) {
        anyhow!(
            "the node did not reply within {} s ({}); it may be starting, paused or overloaded",
            timeout.as_secs_f64(),
            names.timeout
        )
    } else {
        error
    };

    if let Some(advice) = names.no_reply
        && !has_replied
        && !matches!(kind, Some(ErrorKind::PermissionDenied | ErrorKind::Unsupported))
    {
        return error.context(advice);
    }
    match kind {
        Some(kind) if is_timeout(kind) => error,
        Some(ErrorKind::PermissionDenied) => AccessDenied(error.to_string()).into(),
        Some(ErrorKind::Unsupported) => error,
        Some(ErrorKind::ConnectionReset) => {
            error.context("the node closed the connection: it was paused or has exited; try again")
        }
        _ if has_replied => error.context("no reply from the node"),
        _ => error.context(format!(
            "no valid reply; {} needs a node's client address, not its peer address",
            names.address
        )),
    }
}
