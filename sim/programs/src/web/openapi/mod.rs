//! The requests that an OpenAPI document suggests. They are guesses, which the exploration tries.
//!
//! [`document`] reads its operations, [`samples`] invents values for their schemas, and [`suggestions`] pairs them. The [`forms`] of a
//! service without a document become one.

mod bodies;
mod dialects;
mod document;
mod forms;
mod samples;
mod suggestions;
#[cfg(test)]
mod tests;

pub(crate) use self::{document::Document, suggestions::Suggestions};
pub(super) use self::{document::USUAL_PATHS, forms::Forms, suggestions::Candidate};
