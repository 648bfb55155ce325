//! What was measured, as lines, as JSON and as plots.

use std::{fs, path::Path, time::Duration};

use kv::cli::ring::svg::{Axis, Curve, Panel, svg};
use serde_json::json;

use crate::common::Result;

/// Of one server under one load.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Commands a second.
    pub rate: f64,
    /// CPU time of the server for each, in microseconds.
    pub cpu_us: f64,
    /// 99 % of the batches are answered within so many milliseconds.
    pub p99_ms: f64,
}

/// All servers under one load.
pub struct Measured {
    pub part: &'static str,
    pub value: usize,
    pub is_get: bool,
    pub figures: Vec<(&'static str, Figures)>,
}

/// Everything.
pub struct Report {
    turns: u16,
    time: Duration,
    pub versions: Vec<(String, String)>,
    pub rows: Vec<Measured>,
}

/// What stands above the lines.
pub fn head() -> String {
    "server: thousands a second / us of CPU for each / ms for 99 %; × its rate beside orrery's"
        .into()
}

impl Measured {
    fn command(&self) -> &'static str {
        if self.is_get { "GET" } else { "SET" }
    }

    /// As a line.
    pub fn line(&self) -> String {
        let ours = self.figures.first().map_or(f64::NAN, |(_, figures)| figures.rate);
        let one = |(name, of): &(&str, Figures)| {
            let ratio = match *name {
                "orrery" => String::new(),
                _ => format!(" ×{:.2}", of.rate / ours),
            };
            let Figures { rate, cpu_us, p99_ms } = of;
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

    /// Writes the files.
    pub fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        fs::write(folder.join("bench.json"), format!("{:#}\n", self.json()?))?;
        let rates = self.plot("thousands a second", |figures| figures.rate / 1e3);
        fs::write(folder.join("rates.svg"), rates)?;
        let cpu = self.plot("us of CPU for each", |figures| figures.cpu_us);
        Ok(fs::write(folder.join("cpu.svg"), cpu)?)
    }

    fn json(&self) -> Result<serde_json::Value> {
        let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model = cpus.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split(": ").nth(1)).unwrap_or("not known");
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
        let rows = self.rows.iter().flat_map(|row| {
            row.figures.iter().map(|(server, of)| {
                json!({
                    "changes": row.part, "value": row.value, "command": row.command(),
                    "server": server, "per_second": of.rate, "cpu_us": of.cpu_us, "p99_ms": of.p99_ms,
                })
            })
        });
        let versions: serde_json::Map<String, serde_json::Value> =
            self.versions.iter().map(|(name, it)| (name.clone(), it.clone().into())).collect();
        Ok(json!({
            "unix_seconds": since.as_secs(),
            "machine": {
                "cpu": model, "threads": std::thread::available_parallelism()?.get(), "linux": kernel.trim(),
            },
            "turns": self.turns, "milliseconds": self.time.as_millis() as u64,
            "servers": versions, "measured": rows.collect::<Vec<_>>(),
        }))
    }

    /// A column for what changes, with SET above GET.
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
            let points = || curves.iter().flat_map(|curve| &curve.points).map(|point| point.1);
            let (least, most) = (points().fold(f64::MAX, f64::min), points().fold(0.0, f64::max));
            let (from, to) = (values().fold(f64::MAX, f64::min), values().fold(1.0, f64::max));
            let x = Axis { name: part.into(), from, to, is_log: to >= 10.0 };
            // Equal steps are equal ratios.
            let (from, to) = (least.max(0.001), most.max(0.001));
            let y = Axis { name: unit.into(), from, to, is_log: true };
            Panel { title: if is_get { "GET" } else { "SET" }.into(), x, y, curves }
        };
        let panels =
            [false, true].into_iter().flat_map(|get| parts.iter().map(move |part| (get, *part)));
        let panels: Vec<Panel> = panels.map(|(is_get, part)| panel(is_get, part)).collect();
        svg(&panels, parts.len())
    }
}
