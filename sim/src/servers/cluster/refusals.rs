//! Refusals for lack of memory, as an operator reads them.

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
