//! The listening addresses of the Kubernetes configuration, on IPv4 and IPv6.

use std::{fs, net::TcpListener};

use redis::Commands as _;
use tests::{
    cluster::{connect, consecutive_ports},
    process::{Process, eventually},
};

use super::tools::deploy;
use crate::get;

#[test]
fn pods_serve_peers_clients_and_probes_in_either_ip_family() {
    if TcpListener::bind("[::1]:0").is_err() {
        return tests::skip("packaging: this machine has no IPv6 loopback address");
    }
    let config = fs::read_to_string(deploy("kubernetes/base/orrery.toml")).unwrap();
    for host in ["[::1]", "127.0.0.1"] {
        let dir = tempfile::tempdir().unwrap();
        let ports = [(); 2].map(|()| consecutive_ports(2));
        let founders = ports.map(|port| format!("{host}:{}", port + 10_000)).join(",");
        let mut pods = ports.map(|client| {
            let peer = client + 10_000;
            let file = dir.path().join(format!("{client}.toml"));
            let mut config = config.clone();
            for (shipped, port) in [(7001, client), (17001, peer), (8001, client + 1)] {
                config = config.replace(&format!(":{shipped}\""), &format!(":{port}\""));
            }
            fs::write(&file, config).unwrap();
            let args = [
                "serve".into(),
                format!("--config={}", file.display()),
                format!("--advertise-client={host}:{client}"),
                format!("--advertise-peer={host}:{peer}"),
                format!("--initial-cluster={founders}"),
                "--trusted-network".into(),
            ];
            Process::start("pod", &args)
        });
        for (pod, port) in pods.iter_mut().zip(ports) {
            pod.line("ready ").expect("the pod keeps running");
            let [client, http] =
                [port, port + 1].map(|port| format!("{host}:{port}").parse().unwrap());
            eventually("a ready pod", || (get(http, "/readyz").0 == 200).then_some(()));
            eventually("a write", || connect(client).set::<_, _, ()>("key", "value").ok());
        }
    }
}
