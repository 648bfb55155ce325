//! The shipped configuration, alert rules and dashboard, checked by promtool and by a Prometheus that scrapes real
//! nodes.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::Command,
};

use serde_json::{Value, json};
use tests::{
    cluster::{ask, connect, consecutive_ports, local, stream},
    http::{fetch, get},
    process::{Process, eventually, orrery},
};

use super::{
    nodes::{Node, cluster},
    tools::{program, source, succeeds},
};

const SAMPLE_TARGETS: &str = r#"["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"]"#;

/// The alerts that the loss of nodes causes. A busy test machine may cause others, such as slow fsync.
const OUTAGE_ALERTS: [&str; 6] = [
    "OrreryHintsPending",
    "OrreryMemberUnreachable",
    "OrreryNodeDown",
    "OrreryNodeUnhealthy",
    "OrreryRingChangeBlocked",
    "OrrerySlotsUnavailable",
];

fn shipped(name: &str) -> String {
    fs::read_to_string(source("deploy/monitoring").join(name)).unwrap()
}

struct Prometheus {
    address: SocketAddr,
    _process: Process,
}

impl Prometheus {
    /// Starts Prometheus with the shipped rules and a variant of the sample configuration. Shortens the intervals and
    /// the rules' `for`.
    fn start(mut command: Command, directory: &Path, config: &str, nodes: &[&Node]) -> Self {
        let targets: Vec<String> = nodes.iter().map(|node| node.http.to_string()).collect();
        assert!(config.contains(SAMPLE_TARGETS), "a test must scrape only its own nodes");
        let config = config.replace(SAMPLE_TARGETS, &json!(targets).to_string());
        fs::write(directory.join("prometheus.yml"), config.replace("15s", "1s")).unwrap();
        let shorten = |line: &str| match line.split_once("  for: ") {
            Some((indent, _)) => format!("{indent}  for: 1s\n"),
            None => format!("{line}\n"),
        };
        let rules: String = shipped("alerts.yml").lines().map(shorten).collect();
        fs::write(directory.join("alerts.yml"), rules).unwrap();

        let address = local(consecutive_ports(1));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(directory);
        let prometheus = Self { address, _process: Process::run("prometheus", command) };
        fetch(address, "/-/ready");
        prometheus
    }

    fn api(&self, path: &str) -> Value {
        let (code, body) = get(self.address, &format!("/api/v1/{path}")).expect("an answer");
        assert_eq!(code, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["data"].take()
    }

    /// Waits until a query returns a series. Panics if Prometheus rejects the query.
    fn wait_for(&self, query: &str) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        eventually(query, || {
            self.api(&format!("query?query={encoded}"))["result"].get(0).map(drop)
        });
    }

    /// Waits until the outage alerts that fire are exactly these, each given by its name and its subject.
    #[expect(clippy::print_stdout, reason = "the test runner shows the output after a failure")]
    fn wait_for_alerts(&self, expected: &[String]) {
        let describe = |alert: &Value| {
            let labels = &alert["labels"];
            let name = labels["alertname"].as_str().filter(|name| OUTAGE_ALERTS.contains(name))?;
            let subject = labels["member"].as_str().or(labels["instance"].as_str());
            (alert["state"] == "firing").then(|| format!("{name} {}", subject.unwrap_or("cluster")))
        };
        let expected: BTreeSet<String> = expected.iter().cloned().collect();
        let mut last = BTreeSet::new();
        eventually(&format!("the alerts {expected:?}"), || {
            let alerts = self.api("alerts")["alerts"].take();
            assert!(!alerts.to_string().contains("error expanding"), "{alerts}");
            let firing: BTreeSet<String> = list(&alerts).iter().filter_map(describe).collect();
            if firing != last {
                println!("firing: {firing:?}");
            }
            last = firing;
            (last == expected).then_some(())
        });
    }

    /// Returns the rules, after each has been evaluated without an error.
    fn rules(&self) -> Vec<Value> {
        eventually("an evaluation of every rule", || {
            let groups = self.api("rules")["groups"].take();
            let rules = list(&groups).iter().flat_map(|group| list(&group["rules"]));
            let rules: Vec<Value> = rules.cloned().collect();
            for rule in rules.iter() {
                assert_ne!(rule["health"], "err", "{rule}");
            }
            (!rules.is_empty() && rules.iter().all(|rule| rule["health"] == "ok")).then_some(rules)
        })
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the names of the nodes' metrics that occur in a text.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("orrery_") || word.starts_with("process_")).collect()
}

/// Returns the queries of the dashboard's panels, with its variables filled in as Grafana would.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&shipped("dashboard.json")).unwrap();
    let targets = list(&dashboard["panels"]).iter().flat_map(|panel| list(&panel["targets"]));
    let fill = |target: &Value| {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        query.replace("$job", "orrery").replace("$instance", ".+")
    };
    targets.map(fill).collect()
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn promtool_accepts_the_rules_and_each_passes_its_test() {
    let checks =
        ["check config prometheus.yml", "check rules alerts.yml", "test rules alerts.test.yml"];
    for check in checks {
        let Some(mut promtool) = program("promtool") else { return };
        succeeds(promtool.args(check.split(' ')).current_dir(source("deploy/monitoring")));
    }
    let rules = shipped("alerts.yml");
    let tests = shipped("alerts.test.yml");
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.contains(&format!("alertname=\"{name}\"")), "{name} has no test");
    }
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn promtool_accepts_the_metrics_of_a_node_after_commands() {
    let Some(mut promtool) = program("promtool") else { return };
    let [node] = &cluster(&[]);
    node.run("SET private-key value");
    ask(&stream(node.client), "GET private-key\r\nGET\r\nCLIENT ID\r\nprivate-command\r\n");
    let metrics = fetch(node.http, "/metrics");
    assert!(metrics.contains("orrery_command_duration_seconds_bucket{"), "{metrics}");
    assert!(!metrics.contains("private"), "{metrics}");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, metrics).unwrap();
    succeeds(promtool.args(["check", "metrics"]).stdin(File::open(&file).unwrap()));
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn killing_nodes_fires_the_matching_alerts_in_prometheus() {
    let Some(command) = program("prometheus") else { return };
    let directory = tempfile::tempdir().unwrap();
    let [n1, n2, n3] = &mut cluster(&[]);
    let config = shipped("prometheus.yml");
    let prometheus = Prometheus::start(command, directory.path(), &config, &[n1, n2, n3]);
    prometheus.wait_for("count(count_over_time(orrery_member_up[1m]) >= 3) == 9");
    prometheus.rules();
    prometheus.wait_for_alerts(&[]);

    n3.process.kill();
    n1.run("SET key value");
    let mut alerts = vec![
        format!("OrreryNodeDown {}", n3.http),
        "OrreryMemberUnreachable n3".into(),
        format!("OrreryHintsPending {}", n1.http),
    ];
    prometheus.wait_for_alerts(&alerts);

    n2.process.kill();
    alerts.extend([
        format!("OrreryNodeDown {}", n2.http),
        "OrreryMemberUnreachable n2".into(),
        format!("OrreryNodeUnhealthy {}", n1.http),
        "OrrerySlotsUnavailable cluster".into(),
        "OrreryRingChangeBlocked cluster".into(),
    ]);
    // An error's series appears at its first use, and has a rate only once it rises.
    eventually("the alert on errors", || {
        let _ = redis::cmd("SET").arg("key").arg("value").exec(&mut connect(n1.client));
        let alerts = prometheus.api("alerts")["alerts"].take();
        let is_it = |alert: &&Value| alert["labels"]["alertname"] == "OrreryHighErrorRate";
        list(&alerts).iter().filter(is_it).any(|alert| alert["state"] == "firing").then_some(())
    });
    prometheus.wait_for_alerts(&alerts);
    prometheus.rules();
}

/// Starts two nodes with TLS and users, and returns them with the sample configuration's commented settings enabled.
fn secure_cluster(directory: &Path) -> ([Node; 2], String) {
    let path = |name: &str| directory.join(name).display().to_string();
    let (code, _, error) = orrery(&["certs", "127.0.0.1", "--dir", &path("certs")]);
    assert_eq!(code, Some(0), "{error}");
    let users =
        "user default off\nuser app on >secret ~* +@all\nuser prometheus on >scrape +info\n";
    fs::write(path("users.acl"), users).unwrap();
    fs::write(path("orrery.password"), "scrape").unwrap();
    fs::copy(path("certs/ca.crt"), path("orrery-ca.crt")).unwrap();
    let args = [
        ["--tls-ca", &path("certs/ca.crt")],
        ["--tls-cert", &path("certs/127.0.0.1.crt")],
        ["--tls-key", &path("certs/127.0.0.1.key")],
        ["--acl-file", &path("users.acl")],
        ["--client-tls", "optional"],
        ["--max-memory", "256MiB"],
        ["--zone", "a"],
    ];
    let config = shipped("prometheus.yml").replace("    # For ", "#").replace("    # ", "    ");
    (cluster(args.as_flattened()), config.replace("/etc/prometheus/", ""))
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn every_metric_of_the_dashboard_and_rules_exists_over_tls() {
    let Some(command) = program("prometheus") else { return };
    let directory = tempfile::tempdir().unwrap();
    let ([n1, n2], config) = &secure_cluster(directory.path());
    let prometheus = Prometheus::start(command, directory.path(), config, &[n1, n2]);
    eventually("a write", || {
        let replies =
            ask(&stream(n1.client), "AUTH app secret\r\nSET key value\r\nGET key\r\nGET\r\n");
        (replies[1] == "+OK").then_some(())
    });

    let queries = dashboard_queries();
    assert!(queries.len() > 30, "{queries:?}");
    for query in queries.iter() {
        prometheus.wait_for(query);
    }
    let rules = prometheus.rules().iter().map(|rule| rule["query"].to_string()).collect::<String>();
    let used = rules + &shipped("dashboard.json");
    let scraped = prometheus.api("label/__name__/values").to_string();
    let used = metric_names(&used);
    let scraped = metric_names(&scraped);
    assert!(used.contains("orrery_reload_failed"));
    assert!(used.contains("process_cpu_seconds_total"));
    assert_eq!(
        used.difference(&scraped).collect::<Vec<_>>(),
        [&""; 0],
        "no node has these metrics"
    );
}
