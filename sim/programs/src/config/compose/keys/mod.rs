//! The keys of a compose file. Each is honored, settled, harmless or refused, so none is dropped silently.
//!
//! A pattern is a path in which `*` stands for a name of the user's or an element of a list. It covers all beneath it.

#[cfg(test)]
mod leaves;

use std::collections::BTreeSet;

use harness::low_level::text::excerpt;
use serde_json::Value;

const SERVICE: &str = "services.*.";

/// The leaves of a `Document`. A test compares the two.
const HONORED: &str = "name networks.*.name \
    secrets.*.file secrets.*.environment secrets.*.content configs.*.file configs.*.environment configs.*.content";

const HONORED_IN_SERVICE: &str = "image build platform \
    entrypoint command environment user group_add working_dir init stdin_open stop_signal stop_grace_period \
    post_start.*.command post_start.*.user post_start.*.working_dir post_start.*.environment \
    depends_on.*.condition restart scale deploy.replicas deploy.restart_policy.condition deploy.restart_policy.max_attempts \
    healthcheck.test healthcheck.interval healthcheck.timeout healthcheck.start_period healthcheck.retries \
    healthcheck.disable \
    volumes.*.type volumes.*.source volumes.*.target volumes.*.read_only volumes.*.tmpfs.mode tmpfs read_only \
    secrets.*.source secrets.*.target configs.*.source configs.*.target \
    container_name hostname links extra_hosts network_mode networks.*.aliases networks.*.ipv4_address \
    ports.*.target ports.*.protocol expose";

/// A run needs nothing from these, and most files have them, so a pass does not list them. Compose has applied them, or they
/// only name something on the host.
const SETTLED: &str = "volumes.*.name secrets.*.name configs.*.name";

const SETTLED_IN_SERVICE: &str = "profiles env_file depends_on.*.required volumes.*.bind.create_host_path \
    ports.*.published ports.*.host_ip ports.*.mode ports.*.name ports.*.app_protocol";

const HARMLESS: &str = "version volumes.*.external volumes.*.driver volumes.*.labels \
    networks.*.driver networks.*.driver_opts networks.*.ipam networks.*.external networks.*.internal networks.*.attachable \
    networks.*.enable_ipv4 networks.*.enable_ipv6 networks.*.labels";

/// These concern the host, its limits or its tools. Or they narrow or widen what a container may do. Or they pace
/// health checks and restarts, which a run does by itself.
const HARMLESS_IN_SERVICE: &str = "labels label_file annotations logging attach develop tty \
    pull_policy pull_refresh_after runtime isolation userns_mode storage_opt \
    cap_add cap_drop privileged post_start.*.privileged security_opt sysctls ulimits cgroup cgroup_parent blkio_config \
    cpus cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset \
    mem_limit mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit shm_size \
    deploy.resources deploy.placement deploy.mode deploy.labels deploy.update_config deploy.rollback_config \
    healthcheck.start_interval depends_on.*.restart \
    deploy.restart_policy.delay deploy.restart_policy.window \
    deploy.endpoint_mode dns dns_opt dns_search domainname mac_address \
    networks.*.priority networks.*.gw_priority networks.*.mac_address networks.*.driver_opts \
    volumes.*.bind.propagation volumes.*.bind.selinux volumes.*.bind.recursive volumes.*.consistency volumes.*.tmpfs.size \
    volumes.*.volume.nocopy volumes.*.volume.labels \
    secrets.*.uid secrets.*.gid secrets.*.mode configs.*.uid configs.*.gid configs.*.mode";

fn patterns(top: &str, in_service: &str) -> Vec<String> {
    let of_service = in_service.split(' ').map(|pattern| format!("{SERVICE}{pattern}"));
    top.split(' ').map(String::from).chain(of_service).collect()
}

struct Walk {
    /// Those that are honored or settled.
    accepted: Vec<String>,
    harmless: Vec<String>,
    seen_harmless: BTreeSet<String>,
    refused: Vec<String>,
}

impl Walk {
    fn has_patterns_below(&self, prefix: &str) -> bool {
        self.accepted.iter().chain(&self.harmless).any(|pattern| pattern.starts_with(prefix))
    }

    /// Visits the entries of a value. Its pattern and its path are empty, or end with a dot.
    fn visit_entries(&mut self, value: &Value, pattern: &str, path: &str) {
        let entries: Vec<(String, &Value)> = match value {
            Value::Object(entries) => entries.iter().map(|(key, it)| (key.clone(), it)).collect(),
            Value::Array(values) => {
                (1_u32..).zip(values).map(|(at, it)| (at.to_string(), it)).collect()
            }
            _ => Vec::new(),
        };

        let has_names = self.has_patterns_below(&format!("{pattern}*"));
        for (key, value) in entries {
            let is_unset = value.is_null() || value.as_object().is_some_and(|it| it.is_empty());
            if has_names {
                self.visit(value, &format!("{pattern}*"), &format!("{path}{key}"));
            } else if !is_unset && !key.starts_with("x-") {
                self.visit(value, &format!("{pattern}{key}"), &format!("{path}{key}"));
            }
        }
    }

    fn visit(&mut self, value: &Value, pattern: &str, path: &str) {
        if self.harmless.iter().any(|known| known == pattern) {
            self.seen_harmless.insert(pattern.trim_start_matches(SERVICE).replace(".*", ""));
        } else if self.has_patterns_below(&format!("{pattern}.")) {
            self.visit_entries(value, &format!("{pattern}."), &format!("{path}."));
        } else if self.accepted.iter().all(|known| known != pattern) {
            self.refused.push(format!("`{path}`"));
        }
    }
}

/// Returns the harmless keys of a document, unless it has one that is refused.
pub(super) fn check(document: &Value) -> Result<BTreeSet<String>, String> {
    let mut walk = Walk {
        accepted: [patterns(HONORED, HONORED_IN_SERVICE), patterns(SETTLED, SETTLED_IN_SERVICE)]
            .concat(),
        harmless: patterns(HARMLESS, HARMLESS_IN_SERVICE),
        seen_harmless: BTreeSet::new(),
        refused: Vec::new(),
    };
    walk.visit_entries(document, "", "");

    if walk.refused.is_empty() {
        return Ok(walk.seen_harmless);
    }
    Err(format!(
        "a run cannot honor {}. Remove that, or leave its service out with `without_services`",
        excerpt(walk.refused.join(", ").as_bytes())
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{leaves::leaves_of, *};
    use crate::config::compose::document::Document;

    #[test]
    fn honored_keys_are_those_that_a_document_reads() {
        let mut read = leaves_of::<Document>();
        // It keeps the input open, but a pass must list it, because there is no terminal.
        assert!(read.remove("services.*.tty"));

        let honored = BTreeSet::from_iter(patterns(HONORED, HONORED_IN_SERVICE));
        let differences = Vec::from_iter(honored.symmetric_difference(&read));
        assert!(differences.is_empty(), "either not listed or not read: {differences:?}");
    }

    #[test]
    fn unknown_keys_below_honored_ones_are_refused() {
        let service = json!({
            "depends_on": {"db": {"condition": "service_started", "required": true, "new": 1}},
            "ports": [{"target": 80, "published": "8080", "new": 1}],
        });
        let document = json!({"networks": {"back": {"new": 1}}, "services": {"web": service}});

        let error = check(&document).unwrap_err();
        let keys =
            "`networks.back.new`, `services.web.depends_on.db.new`, `services.web.ports.1.new`";
        assert!(error.contains(keys), "{error}");
    }

    #[test]
    fn unread_keys_of_health_checks_and_restart_policies_are_reported() {
        let healthcheck = json!({
            "test": ["CMD", "true"], "interval": "5s", "timeout": "1s", "retries": 3, "disable": false,
            "start_period": "30s", "start_interval": "1s",
        });
        let policy = json!({"condition": "any", "delay": "5s", "max_attempts": 3, "window": "1m"});
        let service = json!({"healthcheck": healthcheck, "deploy": {"restart_policy": policy}});

        let reported = check(&json!({"services": {"web": service}})).unwrap();
        assert_eq!(
            Vec::from_iter(reported),
            [
                "deploy.restart_policy.delay",
                "deploy.restart_policy.window",
                "healthcheck.start_interval",
            ]
        );
    }
}
