//! The log filter, from `ORRERY_LOG` or `RUST_LOG`.
//!
//! `EnvFilter` reads any unknown word as the name of a target, and disables every target that is not named. So a typo,
//! or a `RUST_LOG` meant for another program, would silence even errors. Here the directives apply on top of `info`.

use anyhow::{Context as _, Result};
use tracing_subscriber::{
    EnvFilter,
    filter::{Directive, LevelFilter},
};

/// The target that all of Orrery's modules are under.
const ROOT_TARGET: &str = "kv";

/// The names that syslog and Redis have for levels.
const LEVEL_ALIASES: [(&str, &str); 5] = [
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
    ("verbose", "debug"),
    ("nothing", "off"),
];

/// A filter, and the directives of `ORRERY_LOG` that select nothing.
pub struct Filter {
    pub filter: EnvFilter,
    pub ignored: Vec<String>,
}

impl Filter {
    /// Reads the environment.
    ///
    /// # Errors
    ///
    /// `ORRERY_LOG` has a malformed directive.
    pub fn from_env() -> Result<Self> {
        let read = |name| std::env::var_os(name).unwrap_or_default().to_string_lossy().into_owned();
        Self::parse(&read("ORRERY_LOG"), &read("RUST_LOG"))
    }

    fn parse(orrery_log: &str, rust_log: &str) -> Result<Self> {
        // RUST_LOG is shared with other programs, so its unknown or malformed directives are not errors.
        let is_shared = orrery_log.trim().is_empty();
        let directives = if is_shared { rust_log } else { orrery_log };
        let mut filter = EnvFilter::new("info");
        let mut ignored = Vec::new();
        for text in directives.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let canonical = canonical(text);
            let directive = match canonical.parse::<Directive>() {
                Err(_) if is_shared => continue,
                parsed => parsed.with_context(|| {
                    format!("invalid directive {text:?} in ORRERY_LOG; try info, or kv=debug")
                })?,
            };
            if canonical.starts_with(ROOT_TARGET) || canonical.parse::<LevelFilter>().is_ok() {
                filter = filter.add_directive(directive);
            } else if !is_shared {
                ignored.push(text.to_string());
            }
        }
        Ok(Self { filter, ignored })
    }
}

/// Replaces the aliases in a directive: those of levels, and the program's name for the root target.
fn canonical(directive: &str) -> String {
    let word = |word: &str| {
        let alias = LEVEL_ALIASES.iter().find(|(alias, _)| word.eq_ignore_ascii_case(alias));
        match (alias, word.strip_prefix("orrery")) {
            (Some((_, level)), _) => (*level).to_string(),
            (None, Some(path)) if path.is_empty() || path.starts_with("::") => {
                format!("{ROOT_TARGET}{path}")
            }
            (None, _) => word.to_string(),
        }
    };
    directive.split('=').map(word).collect::<Vec<_>>().join("=")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(orrery_log: &str, rust_log: &str) -> (String, Vec<String>) {
        let Filter { filter, ignored } = Filter::parse(orrery_log, rust_log).unwrap();
        (filter.to_string(), ignored)
    }

    #[test]
    fn filter_directives_apply_on_top_of_info() {
        for (orrery_log, rust_log, expected) in [
            ("", "", "info"),
            (" ", "debug", "debug"),
            ("Warning", "debug", "warn"),
            ("off", "", "off"),
            ("error, kv::server=verbose", "", "kv::server=debug,error"),
            ("orrery::server=debug", "", "kv::server=debug,info"),
            ("", "myapp=debug", "info"),
            ("", "myapp=loud,warn", "warn"),
        ] {
            assert_eq!(parsed(orrery_log, rust_log), (expected.into(), vec![]), "{orrery_log:?}");
        }
    }

    #[test]
    fn filter_reports_typos_instead_of_silencing_the_log() {
        assert_eq!(parsed("debgu", ""), ("info".into(), vec!["debgu".into()]));
        let error = Filter::parse("kv=loud", "").err().unwrap().to_string();
        assert!(error.contains("\"kv=loud\" in ORRERY_LOG"), "{error}");
    }
}
