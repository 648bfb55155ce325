//! A generator of ids, none of which may be issued twice.

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use super::{
    anomaly::Anomaly,
    interface::{OperationOf, Workload},
};
use crate::util::{random::Random, text::one_line};

/// The request of [`UniqueIds`]. Its response is the id, as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GenerateId;

/// A workload that requests ids. Its anomaly is `"duplicate id"`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct UniqueIds;

impl Workload for UniqueIds {
    type Request = GenerateId;
    type Response = String;

    fn next_request(&self, _: &mut Random, _: u64) -> GenerateId {
        GenerateId
    }

    fn final_requests(&self) -> Vec<GenerateId> {
        vec![GenerateId]
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        let mut receivers = FxHashMap::default();
        for (op, operation) in history.iter().enumerate() {
            if let Some(id) = operation.outcome.answer()
                && let Some(first) = receivers.insert(id, op)
            {
                let explanation = format!("op {first} and op {op} both received {}", one_line(id));
                return Err(Anomaly::new("duplicate id", explanation).with_operations([first, op]));
            }
        }
        Ok(())
    }
}
