//! A mock of the Kubernetes API on loopback. It serves one StatefulSet, or the node `machine`, to one service account, over TLS.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
};

use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::json;
use tests::process::binary;

use super::tools::run;

pub const NAMESPACE: &str = "demo";
const TOKEN: &str = "mock-token";

pub struct ApiServer {
    port: u16,
    /// The service account's directory, with `token` and `ca.crt`.
    pub account: PathBuf,
    body: Arc<Mutex<String>>,
}

/// Creates `ca.crt`, `127.0.0.1.crt` and `127.0.0.1.key` in `dir`.
pub fn create_certificates(dir: &Path) {
    run(Command::new(binary()).args(["certs", "127.0.0.1", "--dir"]).arg(dir));
}

impl ApiServer {
    /// Starts a server whose files are under `dir`.
    pub fn start(dir: &Path) -> Self {
        let account = dir.join("account");
        create_certificates(&account);
        fs::write(account.join("token"), TOKEN).unwrap();
        let certificate = CertificateDer::from_pem_file(account.join("127.0.0.1.crt")).unwrap();
        let key = PrivateKeyDer::from_pem_file(account.join("127.0.0.1.key")).unwrap();
        #[allow(deprecated, reason = "the server uses the same provider")]
        let provider = rustls::crypto::ring::default_provider();
        let config = ServerConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(config.with_single_cert(vec![certificate], key).unwrap());

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let body = Arc::new(Mutex::new(String::new()));
        let served = body.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let body = served.lock().unwrap().clone();
                // A client that distrusts the certificate hangs up.
                let _ = respond(socket, config.clone(), &body);
            }
        });
        Self { port, account, body }
    }

    pub fn set_body(&self, body: &str) {
        *self.body.lock().unwrap() = body.into();
    }

    pub fn set_replicas(&self, replicas: u16) {
        let metadata = json!({ "name": "orrery", "namespace": NAMESPACE });
        // The status lags behind the spec, and must not decide.
        let spec = json!({ "replicas": replicas });
        let status = json!({ "replicas": 3 });
        self.set_body(&json!({ "metadata": metadata, "spec": spec, "status": status }).to_string());
    }

    /// Sets the variables through which a pod finds the API.
    pub fn configure(&self, command: &mut Command) {
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        command.env("SERVICE_ACCOUNT_DIR", &self.account);
    }
}

fn respond(socket: TcpStream, config: Arc<ServerConfig>, body: &str) -> io::Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), socket);
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let request = format!("GET /apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/orrery HTTP/1.1");
    let status = if !head.contains(&format!("Authorization: Bearer {TOKEN}")) {
        "401 Unauthorized"
    } else if head[0] == request || head[0] == "GET /api/v1/nodes/machine HTTP/1.1" {
        "200 OK"
    } else {
        "403 Forbidden"
    };
    let length = body.len();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{body}")?;
    stream.conn.send_close_notify();
    stream.flush()
}
