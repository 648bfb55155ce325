//! Users and TLS, on real processes.

mod certificates;
mod closed;
mod migration;
mod permissions;
mod redis_acl;
mod tools;
mod unauthenticated;

use std::{
    fs,
    io::{self, Read, Write},
    net::SocketAddr,
    sync::Arc,
};

use kv::resp::codec::{reply, reply_parser::RespValue};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use tempfile::TempDir;
use tests::{cluster::stream, process::orrery};

const USERS: &str = "user default off
user admin on >admin-secret ~* &* +@all
user reader on >reader-secret ~* +@read
user app on >app-secret ~app:* +@all -@admin
";

/// A temporary directory with `users.acl`, `admin.password`, and a CA in `certs` with certificates for `localhost` and for
/// the client `app`.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.write("users.acl", USERS);
        files.write("admin.password", "admin-secret\n");
        files.certs("certs", &["localhost,127.0.0.1", "--client", "app"]);
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Runs `orrery certs` in a subdirectory.
    fn certs(&self, dir: &str, args: &[&str]) {
        let (code, _, errors) = orrery(&[&["certs", "--dir", &self.path(dir)], args].concat());
        assert_eq!(code, Some(0), "{errors}");
    }

    /// Returns the flags for a CA file, and for the certificate `name`.crt with its key.
    fn tls(&self, ca: &str, name: &str) -> Vec<String> {
        let files = [ca.to_string(), format!("{name}.crt"), format!("{name}.key")];
        let flags = ["--tls-ca", "--tls-cert", "--tls-key"].into_iter().zip(files);
        flags.flat_map(|(flag, file)| [flag.into(), self.path(&file)]).collect()
    }

    /// Returns the flags of a node with TLS.
    fn node_tls(&self) -> Vec<String> {
        self.tls("certs/ca.crt", "certs/localhost")
    }

    fn acl(&self) -> Vec<String> {
        vec!["--acl-file".into(), self.path("users.acl")]
    }
}

/// Joins two lists of arguments.
fn args<'a>(first: &'a [String], rest: &[&'a str]) -> Vec<&'a str> {
    first.iter().map(String::as_str).chain(rest.iter().copied()).collect()
}

trait Duplex: Read + Write + Send {}
impl<T: Read + Write + Send> Duplex for T {}

/// A RESP2 connection.
struct Client(Box<dyn Duplex>, Vec<u8>);

impl Client {
    fn plain(address: SocketAddr) -> Self {
        Self(Box::new(stream(address)), Vec::new())
    }

    /// Connects with TLS, and trusts the CAs in a file.
    fn tls(address: SocketAddr, ca: &str) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_file_iter(ca).unwrap().flatten());
        #[allow(deprecated, reason = "the server uses this provider too")]
        let builder =
            ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        let session = ClientConnection::new(Arc::new(config), address.ip().into()).unwrap();
        let socket = stream(address);
        socket.set_nodelay(true).unwrap();
        Self(Box::new(StreamOwned::new(session, socket)), Vec::new())
    }

    fn logged_in(mut self, user: &str) -> Self {
        assert_eq!(self.ask(&format!("AUTH {user} {user}-secret")), "OK");
        self
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)?;
        self.0.flush()
    }

    fn receive(&mut self) -> io::Result<RespValue> {
        loop {
            if let Some((reply, size)) = RespValue::read(&self.1).unwrap() {
                self.1.drain(..size);
                return Ok(reply);
            }
            let mut chunk = [0; 4_096];
            match self.0.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                size => self.1.extend(&chunk[..size]),
            }
        }
    }

    /// Sends the words of a line as a command, and returns the reply as text.
    fn try_ask(&mut self, line: &str) -> io::Result<String> {
        self.send(&encode(line))?;
        self.receive().map(text)
    }

    fn ask(&mut self, line: &str) -> String {
        self.try_ask(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }
}

fn encode(line: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply::command(&mut bytes, &line.split(' ').collect::<Vec<_>>());
    bytes
}

fn text(reply: RespValue) -> String {
    match reply {
        RespValue::Text(text) | RespValue::Error(text) => text,
        RespValue::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        RespValue::Number(number) => number.to_string(),
        RespValue::Nothing => "nil".into(),
        RespValue::All(items) => items.into_iter().map(text).collect::<Vec<_>>().join(" "),
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
}
