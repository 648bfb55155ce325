//! The Redis exporter, which turns a node's INFO into metrics.

use tests::{
    cluster::{ask, consecutive_ports, local, stream},
    http::fetch,
    process::Process,
};

use super::{nodes::cluster, tools::program};

#[test]
#[ignore = "downloads the Redis exporter; run by `cargo verify --all`"]
fn redis_exporter_reports_command_counts_errors_and_network_bytes() {
    let Some(mut exporter) = program("prometheus-redis-exporter") else { return };
    let [node] = &cluster(&["--max-value", "50000"]);
    node.run(&format!("SET key {}", "v".repeat(50_000)));
    ask(&stream(node.client), "GET key\r\nGET key\r\nGET key\r\nDEL\r\nAUTH absent wrong\r\n");

    let address = local(consecutive_ports(1));
    exporter.arg(format!("-redis.addr=redis://{}", node.client));
    exporter.arg(format!("-web.listen-address={address}"));
    let _exporter = Process::run("exporter", exporter);
    let metrics = fetch(address, "/metrics");
    let value = |series: &str| -> f64 {
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {series} in:\n{metrics}")).parse().unwrap()
    };
    assert_eq!(value("redis_up"), 1.0);
    assert_eq!(value(r#"redis_commands_total{cmd="get"}"#), 3.0);
    assert!(value(r#"redis_commands_duration_seconds_total{cmd="set"}"#) > 0.0);
    assert_eq!(value(r#"redis_errors_total{err="WRONGPASS"}"#), 1.0);
    assert!(value(r#"redis_errors_total{err="ERR"}"#) >= 1.0);
    assert!(value("redis_net_input_bytes_total") > 50_000.0);
    assert!(value("redis_net_output_bytes_total") > 150_000.0);
}
