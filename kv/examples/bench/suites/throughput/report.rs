//! Benchmark results as text, JSON and plots.

use std::{fs, path::Path, time::Duration};

use kv::cli::ring::svg::{Axis, Curve, Panel, svg};
use serde_json::json;

use crate::support::Result;

/// Results of one server under one workload.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Commands per second.
    pub rate: f64,
    /// Server CPU time per command, in microseconds.
    pub cpu_us: f64,
    /// p99 latency of a batch, in milliseconds.
    pub p99_ms: f64,
}

/// Results of all servers under one workload.
pub struct Measurement {
    pub part: &'static str,
    pub value: usize,
    pub is_get: bool,
    pub figures: Vec<(&'static str, Figures)>,
}

/// Results of the entire run.
pub struct Report {
    turns: u16,
    time: Duration,
    pub versions: Vec<(String, String)>,
    pub rows: Vec<Measurement>,
}

/// Returns the table header.
pub fn header() -> String {
    "server: thousand ops/s / CPU us per op / p99 ms; × rate relative to orrery".into()
}

impl Measurement {
    fn command(&self) -> &'static str {
        if self.is_get { "GET" } else { "SET" }
    }

    /// Formats the results as a table row.
    pub fn line(&self) -> String {
        let orrery = self.figures.first().map_or(f64::NAN, |(_, figures)| figures.rate);
        let one = |(name, figures): &(&str, Figures)| {
            let ratio = match *name {
                "orrery" => String::new(),
                _ => format!(" ×{:.2}", figures.rate / orrery),
            };
            let Figures { rate, cpu_us, p99_ms } = figures;
            format!("{name} {:.0} / {cpu_us:.2} / {p99_ms:.2}{ratio}", rate / 1e3)
        };
        let all: Vec<String> = self.figures.iter().map(one).collect();
        format!("{} {:>9}  {}", self.command(), self.value, all.join("   "))
    }
}

impl Report {
    pub fn new(turns: u16, time: Duration) -> Self {
        Self { turns, time, versions: Vec::new(), rows: Vec::new() }
    }

    /// Writes bench.json, rates.svg and cpu.svg.
    pub fn write(&self, directory: &Path) -> Result<()> {
        fs::create_dir_all(directory)?;
        fs::write(directory.join("bench.json"), format!("{:#}\n", self.json()?))?;
        let rates = self.plot("thousand ops/s", |figures| figures.rate / 1e3);
        fs::write(directory.join("rates.svg"), rates)?;
        let cpu = self.plot("CPU us per op", |figures| figures.cpu_us);
        Ok(fs::write(directory.join("cpu.svg"), cpu)?)
    }

    fn json(&self) -> Result<serde_json::Value> {
        let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model = cpus.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split(": ").nth(1)).unwrap_or("not known");
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;

        let rows = self.rows.iter().flat_map(|row| {
            row.figures.iter().map(|(server, figures)| {
                json!({
                    "changes": row.part, "value": row.value, "command": row.command(),
                    "server": server, "per_second": figures.rate, "cpu_us": figures.cpu_us, "p99_ms": figures.p99_ms,
                })
            })
        });
        let versions: serde_json::Map<String, serde_json::Value> = self
            .versions
            .iter()
            .map(|(name, version)| (name.clone(), version.clone().into()))
            .collect();

        Ok(json!({
            "unix_seconds": since.as_secs(),
            "machine": {
                "cpu": model, "threads": std::thread::available_parallelism()?.get(), "linux": kernel.trim(),
            },
            "turns": self.turns, "milliseconds": self.time.as_millis() as u64,
            "servers": versions, "measured": rows.collect::<Vec<_>>(),
        }))
    }

    /// Draws one column per parameter, with SET above GET.
    fn plot(&self, unit: &str, figure: fn(&Figures) -> f64) -> String {
        let mut parts: Vec<&str> = self.rows.iter().map(|row| row.part).collect();
        parts.dedup();

        let panel = |is_get: bool, part: &str| {
            let rows =
                || self.rows.iter().filter(move |row| row.is_get == is_get && row.part == part);
            let mut curves: Vec<Curve> = Vec::new();
            for row in rows() {
                for (name, figures) in &row.figures {
                    let point = (row.value as f64, figure(figures));
                    match curves.iter_mut().find(|curve| curve.name == *name) {
                        Some(curve) => curve.points.push(point),
                        None => curves.push(Curve { name: (*name).into(), points: vec![point] }),
                    }
                }
            }

            let values = || rows().map(|row| row.value as f64);
            let points = || curves.iter().flat_map(|curve| &curve.points).map(|&(_, y)| y);
            let min = points().fold(f64::MAX, f64::min);
            let max = points().fold(0.0, f64::max);
            let from = values().fold(f64::MAX, f64::min);
            let to = values().fold(1.0, f64::max);
            let x = Axis { name: part.into(), from, to, is_log: to >= 10.0 };

            // On a log scale, equal distances are equal ratios.
            let from = min.max(0.001);
            let to = max.max(0.001);
            let y = Axis { name: unit.into(), from, to, is_log: true };
            Panel { title: if is_get { "GET" } else { "SET" }.into(), x, y, curves }
        };

        let panels =
            [false, true].into_iter().flat_map(|get| parts.iter().map(move |part| (get, *part)));
        let panels: Vec<Panel> = panels.map(|(is_get, part)| panel(is_get, part)).collect();
        svg(&panels, parts.len())
    }
}
