//! The parts of an error that name a service.

use harness::low_level::text::{excerpt, unknown};

pub(super) fn of_service(name: &str, cause: &str) -> String {
    format!("the service {}: {cause}", excerpt(name.as_bytes()))
}

pub(super) fn unknown_service<'a>(
    name: &str,
    known: impl IntoIterator<Item = &'a String>,
) -> String {
    unknown("service", name, known.into_iter().map(String::as_str))
}
