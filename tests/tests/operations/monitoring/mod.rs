//! Tests of the monitoring front end: the files in `deploy/monitoring` against a real Prometheus, and the status page
//! in headless Chromium.

mod exporter;
mod nodes;
mod page;
mod prometheus;
mod recorded;
mod tools;
