//! The configuration of an image: that of the OCI image specification, with Docker's health check.

use std::{collections::BTreeMap, time::Duration};

use harness::low_level::text::excerpt;
use serde::{Deserialize, Deserializer, de::IgnoredAny};

/// The signals that can stop a program, by their numbers from 1.
const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];
const FIRST_REAL_TIME_SIGNAL: i32 = 34;
const MAX_SIGNAL: i32 = 64;

/// Docker's defaults for a health check.
const DEFAULT_PERIOD: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;

/// The bounds of the simulated time within which a container must become healthy.
const MIN_HEALTH_LIMIT: Duration = Duration::from_secs(60);
const MAX_HEALTH_LIMIT: Duration = Duration::from_secs(3_600);

/// Reads a value for which Go writes `null` if it is empty.
pub fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[derive(Deserialize)]
pub(super) struct Document {
    architecture: String,
    os: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) config: Config,
    pub(super) rootfs: Layers,
}

#[derive(Deserialize)]
pub(super) struct Layers {
    /// The digest of each layer without its compression.
    #[serde(default, deserialize_with = "nullable")]
    pub(super) diff_ids: Vec<String>,
}

impl Document {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let document: Self = serde_json::from_slice(bytes).map_err(|error| {
            format!("its configuration is invalid: {}", excerpt(error.to_string().as_bytes()))
        })?;

        let platform = format!("{}/{}", document.os, document.architecture);
        if platform != "linux/amd64" {
            return Err(wrong_platform(&platform));
        }
        Ok(document)
    }
}

pub fn wrong_platform(platforms: &str) -> String {
    format!(
        "it is for {}, and only linux/amd64 runs; build or pull it with `--platform linux/amd64`",
        excerpt(platforms.as_bytes())
    )
}

/// The defaults of a container.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Config {
    #[serde(deserialize_with = "nullable")]
    pub(crate) user: String,
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) entrypoint: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) working_dir: String,
    #[serde(deserialize_with = "nullable")]
    pub(crate) stop_signal: String,
    #[serde(deserialize_with = "nullable")]
    pub volumes: BTreeMap<String, IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    pub healthcheck: HealthCheck,
    /// The words that precede a command in the form of a shell.
    #[serde(deserialize_with = "nullable")]
    pub shell: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub exposed_ports: BTreeMap<String, IgnoredAny>,
}

/// A health check. Its times are in nanoseconds, and zero stands for the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthCheck {
    #[serde(deserialize_with = "nullable")]
    pub test: Vec<String>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub retries: u32,
}

fn or_default_period(nanos: u64) -> Duration {
    if nanos == 0 { DEFAULT_PERIOD } else { Duration::from_nanos(nanos) }
}

impl HealthCheck {
    /// Returns its command, unless it is turned off. `shell` is that of its image, which may set none.
    pub fn command(&self, shell: &[String]) -> Option<Vec<String>> {
        match self.test.split_first()? {
            (_, []) => None,
            (kind, words) if kind == "CMD" => Some(words.to_vec()),
            (kind, words) if kind == "CMD-SHELL" => {
                let default = ["/bin/sh".into(), "-c".into()];
                Some([if shell.is_empty() { &default } else { shell }, words].concat())
            }
            _ => None,
        }
    }

    /// Returns the time after which one attempt has failed.
    pub fn attempt_timeout(&self) -> Duration {
        or_default_period(self.timeout).min(MAX_HEALTH_LIMIT)
    }

    /// Returns the time after which Docker would call the container unhealthy, within our bounds.
    pub fn limit(&self) -> Duration {
        let retries = if self.retries == 0 { DEFAULT_RETRIES } else { self.retries };

        // The interval begins at the end of an attempt, which may take its entire timeout.
        let period = or_default_period(self.interval).saturating_add(self.attempt_timeout());
        let attempts = period.saturating_mul(retries);
        let limit = attempts.saturating_add(Duration::from_nanos(self.start_period));
        limit.clamp(MIN_HEALTH_LIMIT, MAX_HEALTH_LIMIT)
    }
}

/// Returns the number of a signal such as `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
pub(crate) fn signal_number(text: &str) -> Result<i32, String> {
    let upper = text.trim().to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);

    let named = (1..).zip(SIGNALS).find(|(_, known)| *known == name).map(|(number, _)| number);
    let real_time = || match name.strip_prefix("RTMIN")? {
        "" => Some(FIRST_REAL_TIME_SIGNAL),
        offset => FIRST_REAL_TIME_SIGNAL.checked_add(offset.parse().ok()?),
    };
    let number = named.or_else(real_time).or_else(|| name.parse().ok());
    number
        .filter(|number| (1..=MAX_SIGNAL).contains(number))
        .ok_or_else(|| format!("the stop signal {:?} is unknown", excerpt(text.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_check_runs_in_the_shell_of_its_image() {
        let json =
            r#"{"Shell": ["/bin/bash", "-ec"], "Healthcheck": {"Test": ["CMD-SHELL", "true"]}}"#;
        let Config { shell, healthcheck, .. } = serde_json::from_str(json).unwrap();

        assert_eq!(healthcheck.command(&shell).unwrap(), ["/bin/bash", "-ec", "true"]);
        assert_eq!(healthcheck.command(&[]).unwrap(), ["/bin/sh", "-c", "true"]);
    }

    #[test]
    fn health_limit_includes_attempts_that_time_out() {
        let json = r#"{"Interval": 5000000000, "Timeout": 20000000000, "Retries": 6}"#;
        let check: HealthCheck = serde_json::from_str(json).unwrap();
        assert_eq!(check.limit(), Duration::from_secs(150));
    }
}
