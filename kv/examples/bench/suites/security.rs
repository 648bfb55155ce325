//! The cost of security under redis-benchmark: a restricted user against no user, and TLS against redis-server with TLS.
//!
//! Needs redis-server and redis-benchmark, both built with TLS. The servers have the same certificate and ACL file.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use clap::Args;

use super::redis::{Measurement, fill, measure, test};
use crate::support::{Result, Server, binary, free_ports, median, require};

#[derive(Args)]
pub struct Options {
    /// Number of paired measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Smoke test: one pair of 20000 operations.
    #[arg(long, conflicts_with = "pairs")]
    quick: bool,
}

const KEYS: u32 = 100_000;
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
    let (pairs, operations) = if options.quick { (1, 20_000) } else { (options.pairs, 1_000_000) };
    require("redis-server", "redis-server")?;
    require("redis-benchmark", "redis-tools")?;
    let directory = tempfile::tempdir()?;
    let (orrery, redis, redis_tls) = start(directory.path())?;
    let keys = if options.quick { 1_000 } else { KEYS };
    [&orrery, &redis].into_iter().try_for_each(|server| fill(server, 0..keys))?;
    let user = ["--user", "bench", "-a", "bench"].map(String::from).to_vec();
    let ca = directory.path().join("ca.crt").display().to_string();
    let tls = [user.clone(), vec!["--tls".into(), "--cacert".into(), ca]].concat();
    let tls_of_redis = [tls.clone(), vec!["-p".into(), redis_tls.to_string()]].concat();
    let comparisons = [
        ("user / no user", [(&orrery, user), (&orrery, Vec::new())]),
        ("TLS / redis with TLS", [(&orrery, tls), (&redis, tls_of_redis)]),
    ];
    let mut out = io::stdout();
    writeln!(out, "one thread per server, medians of {pairs} pairs")?;
    writeln!(out, "{:42} {:^25} {:^20}", "", "operations per second", "CPU us per op")?;
    for (name, sides) in &comparisons {
        for workload in ["set", "get"].map(|command| test(command, 16, Some(keys))) {
            let once =
                |side: usize| measure(sides[side].0, &sides[side].1, workload, operations, false);
            let rounds =
                (0..pairs).map(|_| Ok([once(0)?, once(1)?])).collect::<Result<Vec<_>>>()?;
            let compare = |figure: fn(&Measurement) -> f64| {
                let pairs =
                    || rounds.iter().map(|[ours, baseline]| (figure(ours), figure(baseline)));
                let (ours, baseline) = pairs().unzip();
                (median(ours), median(baseline), median(pairs().map(|(a, b)| a / b).collect()))
            };
            let (rate, cpu) = (compare(|it| it.rate), compare(|it| it.cpu_us));
            write!(out, "{name:<22}{:<20}", workload.label())?;
            write!(out, " {:>9.0} {:>9.0} {:>5.2}", rate.0, rate.1, rate.2)?;
            writeln!(out, " {:>7.2} {:>6.2} {:>5.2}", cpu.0, cpu.1, cpu.2)?;
        }
    }
    Ok(())
}
