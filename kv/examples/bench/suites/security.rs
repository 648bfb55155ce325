//! The cost of security under redis-benchmark: a restricted user against no user, and TLS against redis-server with TLS.
//!
//! Needs redis-server and redis-benchmark, both built with TLS. The servers have the same certificate and ACL file.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

pub use super::pairs::Options;
use super::redis::{fill, measure, test};
use crate::support::{Result, Server, binary, free_ports, require};

/// The default user stays open, as the baseline. The other one has its commands and keys checked.
const USERS: &str = "user default on nopass ~* +@all
user bench on >bench ~other:* ~key:* +@read +@write +config|get
";

/// Starts Orrery and redis-server in a directory. Both serve plaintext and TLS. Also returns the TLS port of Redis.
fn start(directory: &Path) -> Result<(Server, Server, u16)> {
    let [client, peer, redis, redis_tls] = free_ports()?;
    let command = |program: &Path, arguments: &str| {
        let mut command = Command::new(program);
        command.current_dir(directory).args(arguments.split(' '));
        command
    };

    let program = binary()?.canonicalize()?;
    if !command(&program, "certs --dir .").stdout(Stdio::null()).status()?.success() {
        return Err("orrery certs failed".into());
    }
    fs::write(directory.join("users.acl"), USERS)?;

    let ours = format!(
        "serve --in-memory --workers 1 --client 127.0.0.1:{client} --peer 127.0.0.1:{peer} --acl-file users.acl \
         --tls-ca ca.crt --tls-cert localhost.crt --tls-key localhost.key --client-tls optional"
    );
    let theirs = format!(
        "--bind 127.0.0.1 --port {redis} --tls-port {redis_tls} --aclfile users.acl --tls-auth-clients no \
         --tls-cert-file localhost.crt --tls-key-file localhost.key --save"
    );

    let mut baseline = command("redis-server".as_ref(), &theirs);
    baseline.arg("");
    let orrery = Server::start("orrery", command(&program, &ours), client)?;
    Ok((orrery, Server::start("redis-server", baseline, redis)?, redis_tls))
}

pub fn run(options: &Options) -> Result<()> {
    let keys = options.keys();
    let operations = options.operations(1_000_000);

    require("redis-server", "redis-server")?;
    require("redis-benchmark", "redis-tools")?;
    let directory = tempfile::tempdir()?;
    let (orrery, redis, redis_tls) = start(directory.path())?;
    fill(&orrery, 0..keys)?;
    fill(&redis, 0..keys)?;

    let user = ["--user", "bench", "-a", "bench"].map(String::from).to_vec();
    let ca = directory.path().join("ca.crt").display().to_string();
    let tls = [user.clone(), vec!["--tls".into(), "--cacert".into(), ca]].concat();
    let tls_of_redis = [tls.clone(), vec!["-p".into(), redis_tls.to_string()]].concat();
    let comparisons = [
        ("user / no user", [(&orrery, user), (&orrery, Vec::new())]),
        ("TLS / redis with TLS", [(&orrery, tls), (&redis, tls_of_redis)]),
    ];

    options.print_heading("one thread per server")?;
    for (name, sides) in &comparisons {
        for workload in ["set", "get"].map(|command| test(command, 16, Some(keys))) {
            let once = |side: usize| {
                let (server, flags) = &sides[side];
                measure(server, flags, workload, operations, false)
            };
            options.compare(name, &workload.label(), once)?;
        }
    }
    Ok(())
}
