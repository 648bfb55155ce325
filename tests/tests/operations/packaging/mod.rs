//! The packages under `deploy/`: the Debian package, the wheel and archive of `orrery-sim`, the GitHub Action, the
//! container's entry point, the Kubernetes manifests and the sweeps on schedulers. No container engine takes part: the scripts
//! run as ordinary processes.

mod action;
mod api_server;
mod debian;
mod entrypoint;
mod ip_families;
mod lints;
mod pre_stop;
mod scaling;
mod stateful_set;
mod sweeps;
mod tools;
mod wheel;
