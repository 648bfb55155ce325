//! Refusals of ring changes, as an operator reads them.

use kv::server::Options;

/// Returns whether an error says that a process cannot join with its memory limit or its interim zone.
pub fn is_for_options(error: &str, options: &Options) -> bool {
    let lacks_memory = options.max_memory.is_some() && is_for_memory(error);
    let lacks_zone =
        options.interim_zone.is_some() && error.contains("is not one of the cluster's zones");
    lacks_memory || lacks_zone
}

/// Returns whether an error says that a ring change does not fit.
pub fn is_for_memory(error: &str) -> bool {
    error.contains("would hold about")
}

/// Returns the limit that a refusal advises, in bytes.
pub fn advised_limit(error: &str) -> Option<u64> {
    let (_, advice) = error.split_once("with --max-memory ")?;
    let (kibibytes, _) = advice.split_once("KiB")?;
    Some(kibibytes.parse::<u64>().ok()? * 1024)
}
