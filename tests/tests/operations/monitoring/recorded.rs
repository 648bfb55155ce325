//! The alert rules with their real durations: promtool replays the scrapes of a real node on a virtual clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

use kv::node::config::NodeConfig;
use rustix::process::Signal;
use serde_json::{Value, json};
use tests::{cluster::connect, http::fetch, process::eventually};

use super::{
    nodes::{Node, cluster},
    tools::{program, source, succeeds},
};

/// The scrape and evaluation interval of `prometheus.yml`.
const INTERVAL_SECONDS: u64 = 15;

/// The value of each series, which has the labels that Prometheus adds.
type Scrape = BTreeMap<String, f64>;

fn scrape_when(node: &Node, is_due: impl Fn(&str) -> bool) -> Scrape {
    let text = eventually("the metrics", || {
        Some(fetch(node.http, "/metrics")).filter(|text| is_due(text))
    });
    let parse = |line: &str| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        (format!(r#"{name}{{job="orrery",instance="a",{labels}"#), value.parse().unwrap())
    };
    text.lines().filter(|line| !line.starts_with('#')).map(parse).collect()
}

/// Asserts how many alerts that match each selector fire at the scrape of the given index.
fn assert_firing(mut promtool: Command, scrapes: &[Scrape], expected: &[(u64, &str, u32)]) {
    let input = |series: &String| {
        let value = |scrape: &Scrape| scrape.get(series).map_or("stale".into(), f64::to_string);
        json!({ "series": series, "values": Vec::from_iter(scrapes.iter().map(value)).join(" ") })
    };
    let check = |(index, selector, count): &(u64, &str, u32)| {
        json!({
            "expr": format!("count(ALERTS{{alertstate='firing',{selector}}}) or vector(0)"),
            "eval_time": format!("{}s", index * INTERVAL_SECONDS),
            "exp_samples": [{ "labels": "{}", "value": count }],
        })
    };
    let series: BTreeSet<&String> = scrapes.iter().flat_map(Scrape::keys).collect();
    let interval = format!("{INTERVAL_SECONDS}s");
    let test = json!({
        "rule_files": [source("deploy/monitoring/alerts.yml")],
        "evaluation_interval": interval,
        "tests": [{
            "interval": interval,
            "input_series": Value::from_iter(series.into_iter().map(input)),
            "promql_expr_test": Value::from_iter(expected.iter().map(check)),
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("{test:#}")).unwrap();
    succeeds(promtool.args(["test", "rules"]).arg(file.path()));
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn dead_member_raises_an_alert_before_and_after_its_eviction() {
    let Some(promtool) = program("promtool") else { return };
    let [n1, _, _, n4] = &mut cluster(&[]);
    let mut scrapes = vec![scrape_when(n1, |text| text.contains(r#"_up{member="n4"} 1"#))];
    n4.process.kill();
    let down = scrape_when(n1, |text| text.contains(r#"_up{member="n4"} 0"#));
    // One scrape fewer than fit before an automatic eviction, to allow for jitter.
    let outage = NodeConfig::default().evict_after.duration().as_secs() / INTERVAL_SECONDS - 1;
    scrapes.extend((0..outage).map(|_| down.clone()));
    n1.run("RING EVICT n4");
    scrapes.push(scrape_when(n1, |text| !text.contains(r#"_up{member="n4"}"#)));
    let expected = [
        (1, "member='n4'", 0),
        (outage, "alertname='OrreryMemberUnreachable',member='n4'", 1),
        (outage, "alertname='OrreryMemberEvicted'", 0),
        (outage + 1, "alertname='OrreryMemberEvicted',member='n4'", 1),
    ];
    assert_firing(promtool, &scrapes, &expected);
}

#[test]
#[ignore = "downloads Prometheus; run by `cargo verify --all`"]
fn slow_scripts_raise_the_latency_and_error_alerts() {
    const SCRAPES: u64 = 11 * 60 / INTERVAL_SECONDS;
    let Some(promtool) = program("promtool") else { return };
    let [n1, n2] = &cluster(&[]);
    let mut script = redis::cmd("EVAL");
    script.arg("return redis.call('INCR', KEYS[1])").arg(1).arg("key");
    eventually("a script succeeds", || script.exec(&mut connect(n1.client)).ok());
    n2.process.signal(Signal::STOP);
    script.exec(&mut connect(n1.client)).expect_err("the script has no quorum");
    let once = scrape_when(n1, |text| text.contains(r#"command="eval""#));
    // The same commands recur in each interval.
    let repeated = |times: u64| {
        let commands = once.iter().filter(|(series, _)| series.starts_with("orrery_command"));
        commands.map(|(series, value)| (series.clone(), value * times as f64)).collect()
    };
    let scrapes: Vec<Scrape> = (0..=SCRAPES).map(repeated).collect();
    let expected = [
        (SCRAPES, "alertname='OrreryHighLatency'", 1),
        (SCRAPES, "alertname='OrreryHighErrorRate'", 1),
    ];
    assert_firing(promtool, &scrapes, &expected);
}
