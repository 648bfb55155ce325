//! What a server's INFO shows about the completeness of a transfer.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};

use crate::{cli::client::Connection, core::types::Limits, resp::codec::reply_parser::RespValue};

/// Commands that remove or move keys in bulk, each with its effect. The last also reveals a slot that has moved back.
const BULK_COMMANDS: [(&str, &str); 4] = [
    ("flushall", "ran FLUSHALL"),
    ("flushdb", "ran FLUSHDB"),
    ("swapdb", "ran SWAPDB"),
    ("restore-asking", "received keys of a moving slot"),
];

/// The part of a server in a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// The server has disabled INFO, or denies it to the user.
#[derive(Debug, thiserror::Error)]
#[error("INFO failed: {0}")]
pub struct InfoUnavailable(String);

pub struct Info(BTreeMap<String, String>);

impl Info {
    pub fn request(connection: &mut Connection) -> Result<Self> {
        let general = match connection.request(&["INFO"]) {
            Err(error) if error.to_string().starts_with("NOPERM") => {
                bail!(InfoUnavailable(error.to_string()))
            }
            reply => reply?,
        };
        if let RespValue::Error(error) = general {
            ensure!(!error.starts_with("ERR unknown command"), InfoUnavailable(error));
            bail!("INFO failed: {error}");
        }
        let general = general.text().context("INFO returned no text")?;
        let commands = connection.request(&["INFO", "commandstats"])?.text().unwrap_or_default();
        let fields =
            general.lines().chain(commands.lines()).filter_map(|line| line.split_once(':'));
        Ok(Self(fields.map(|(name, value)| (name.into(), value.into())).collect()))
    }

    /// Learns only the version and the mode. A cluster that passed for one server would be copied in part.
    pub fn from_handshake(connection: &mut Connection) -> Result<Self> {
        let mut fields = BTreeMap::new();
        // No ACL denies HELLO. Redis before 6 lacks it, but has no ACLs either.
        let is_cluster = if let RespValue::All(reply) = connection.request(&["HELLO", "2"])? {
            let mut words = reply.into_iter().map(|word| word.text().unwrap_or_default());
            while let Some((name, value)) = words.next().zip(words.next()) {
                fields.insert(format!("redis_{name}"), value);
            }
            fields.get("redis_mode").is_some_and(|mode| mode == "cluster")
        } else {
            matches!(connection.request(&["CLUSTER", "SLOTS"])?, RespValue::All(_))
        };
        fields.insert("cluster_enabled".into(), u8::from(is_cluster).to_string());
        Ok(Self(fields))
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns a number, or the major part of a version.
    pub fn number(&self, name: &str) -> Option<usize> {
        self.text(name)?.split('.').next()?.parse().ok()
    }

    /// Returns the limits, if the server is an Orrery node.
    pub fn limits(&self) -> Option<Limits> {
        Some(Limits { key: self.number("max_key")?, value: self.number("max_value")? })
    }

    pub fn keys_per_db(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let keys = value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys))
        })
    }

    pub fn is_replica(&self) -> bool {
        matches!(self.text("role"), Some("slave" | "replica"))
    }

    fn calls(&self, command: &str) -> Option<u64> {
        let statistics = self.text(&format!("cmdstat_{command}"))?;
        statistics.strip_prefix("calls=")?.split(',').next()?.parse().ok()
    }

    /// Checks that the server can be this side of a transfer.
    pub fn check_role(&self, side: Side) -> Result<()> {
        ensure!(
            self.text("redis_mode").or(self.text("server_mode")) != Some("sentinel"),
            "it is a Sentinel; put the primary in the URL (see SENTINEL GET-MASTER-ADDR-BY-NAME)"
        );
        if self.is_replica() {
            ensure!(
                side == Side::Source,
                "it is a replica, which would not keep the keys; put its primary in the URL"
            );
            ensure!(
                self.text("master_link_status") == Some("up"),
                "it is a replica without a link to its primary, so its keys may be stale; put the primary in the URL, or promote the replica"
            );
        }
        Ok(())
    }

    /// Checks that nothing since `start` may have hidden keys from a scan, or dropped written ones.
    pub fn check_since(&self, start: &Self, side: Side) -> Result<()> {
        let is_same = |name| self.text(name) == start.text(name);
        ensure!(is_same("run_id"), "it restarted or was replaced during the run");
        ensure!(
            is_same("role") && (!self.is_replica() || is_same("master_replid")),
            "it took part in a failover during the run"
        );
        ensure!(is_same("evicted_keys"), "it evicted keys during the run; raise its maxmemory");
        for (command, effect) in BULK_COMMANDS {
            ensure!(
                self.calls(command).unwrap_or(0) <= start.calls(command).unwrap_or(0),
                "it {effect} during the run"
            );
        }
        self.check_role(side)
    }
}
