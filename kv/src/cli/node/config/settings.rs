//! Validation of the options as a whole, and their conversion to a server's settings.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    layers::Layers,
    options::{ServeArgs, is_wildcard},
};
use crate::{
    core::time::Micros,
    node::config::NodeConfig,
    server::{
        DEFAULT_REPLICATION, Options, Settings, Start,
        config::ring_settings::{RingSettings, min_client_memory},
    },
};

/// The default data directory, relative to the working directory.
pub const DEFAULT_DATA_DIR: &str = "orrery-data";

impl ServeArgs {
    /// Returns the client address and the peer address to advertise.
    pub fn advertised(&self) -> [&str; 2] {
        [(&self.advertise_client, &self.client), (&self.advertise_peer, &self.peer)]
            .map(|(advertised, listening)| advertised.as_ref().unwrap_or(listening).as_str())
    }

    pub fn worker_count(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        self.workers.map_or(cores.saturating_sub(1).max(1), usize::from)
    }

    /// Checks the options against each other. A failure is a usage error.
    pub fn check_usage(&self) -> Result<()> {
        let [client, peer] = self.advertised();
        for (name, address) in [("peer", peer), ("client", client)] {
            ensure!(
                !is_wildcard(address),
                "--{name} {address} is a wildcard address, which {name}s cannot connect to; \
                 add --advertise-{name} HOST:PORT"
            );
        }
        let needed = min_client_memory(self.limits.to_limits());
        ensure!(
            self.max_client_memory >= needed,
            "--max-client-memory {} is too small for --max-value {}; at least {needed} is required",
            self.max_client_memory,
            self.limits.max_value
        );
        // A tombstone must outlive any write that it supersedes. The default bounds are exempt, so that any grace period
        // stays valid with them.
        let defaults = NodeConfig::default();
        let lifetime = 2 * self.request_timeout + self.max_clock_drift;
        let is_raised = lifetime
            > 2 * defaults.request_timeout.duration() + defaults.max_clock_drift.duration();
        ensure!(
            !is_raised || self.gc_grace.is_zero() || self.gc_grace > lifetime,
            "--gc-grace must exceed {}: twice --request-timeout, plus --max-clock-drift",
            humantime::format_duration(lifetime)
        );
        Ok(())
    }

    /// Returns the server's settings and options. The caller sets the connection limits, the counter of lost log lines,
    /// and the default data directory.
    pub fn to_settings(&self, layers: &Layers) -> Result<(Settings, Options)> {
        ensure!(
            self.client != self.peer,
            "--client and --peer are both {}; they must use different ports",
            self.peer
        );
        let is_taken =
            |http: &String| !http.ends_with(":0") && [&self.client, &self.peer].contains(&http);
        ensure!(
            !self.http.as_ref().is_some_and(is_taken),
            "--http needs a port of its own, apart from --client and --peer"
        );
        let [advertise_client, advertise_peer] = self.advertised().map(String::from);
        let defaults = Settings::new(&self.client, &self.peer);
        let settings = Settings {
            start: self.start(&advertise_peer)?,
            advertise_client,
            advertise_peer,
            data: self.data.clone(),
            durability: self.durability,
            accept_loss: self.accept_loss,
            most_client_memory: usize::try_from(self.max_client_memory).unwrap_or(usize::MAX),
            default_read: self.default_read,
            default_write: self.default_write,
            cluster_clients: self.cluster_clients,
            allow_flush: self.allow_flush,
            node: self.node_config(defaults.node.clone()),
            clock_offset_ms: self.clock_offset_ms,
            ..defaults
        };
        let mut options = Options {
            max_memory: self.max_memory,
            require_data: self.require_data,
            non_atomic_multi: self.non_atomic_multi,
            cluster_masters_only: self.cluster_masters_only,
            zone: self.zone.clone(),
            interim_zone: self.interim_zone.clone(),
            weight: self.weight,
            ..Options::default()
        };
        options.http.clone_from(&self.http);
        options.expected = RingSettings {
            replication: self.replication.map(usize::from),
            max_key: layers.is_set("max-key").then_some(settings.node.limits.key),
            max_value: layers.is_set("max-value").then_some(settings.node.limits.value),
        };
        self.security.apply(&mut options)?;
        Ok((settings, options))
    }

    fn start(&self, own: &String) -> Result<Start> {
        if self.join.is_empty() || self.initial_cluster.contains(own) {
            let members = if self.initial_cluster.is_empty() {
                vec![own.clone()]
            } else {
                self.initial_cluster.clone()
            };
            let replication = self.replication.map_or(DEFAULT_REPLICATION, usize::from);
            return Ok(Start::Form { members, replication, name: self.cluster_name.clone() });
        }
        // All nodes may share one `--join` list, which then includes this node.
        let members: Vec<_> = self.join.iter().filter(|member| *member != own).cloned().collect();
        ensure!(
            !members.is_empty(),
            "--join lists only this node's own address {own}; give a member's peer address"
        );
        Ok(Start::Join { members })
    }

    fn node_config(&self, defaults: NodeConfig) -> NodeConfig {
        let micros = |duration: Duration| Micros(duration.as_micros() as u64);
        let gc_grace = micros(self.gc_grace);
        NodeConfig {
            // More shards mean fewer commands per lock acquisition, so the default is capped.
            shards: self.shards.unwrap_or((2 * self.worker_count()).min(64) as u16),
            limits: self.limits.to_limits(),
            request_timeout: micros(self.request_timeout),
            max_clock_drift: micros(self.max_clock_drift),
            evict_after: micros(self.evict_after),
            gc_grace,
            // Replicas reject records below their GC horizon, so an older hint would be useless.
            hint_for: match gc_grace {
                Micros(0) => defaults.hint_for,
                gc_grace => defaults.hint_for.min(gc_grace),
            },
            ..defaults
        }
    }
}
