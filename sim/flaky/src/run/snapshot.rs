//! The start of a runner, from which the further runs of its family branch.

use std::sync::{Mutex, PoisonError};

use crate::{
    exec::job::Caches,
    plan::{Family, Plan},
};

/// It keeps the snapshot of one family, that of its latest run. So its memory and its processes are those of one runner, and end with it.
#[derive(Default)]
pub(crate) struct Origin(Mutex<Option<(Family, Caches)>>);

impl Origin {
    pub(crate) fn caches_for(&self, plan: &Plan) -> Caches {
        let family = plan.family();
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|(known, _)| *known != family);
        latest.get_or_insert_with(|| (family, Caches::default())).1.clone()
    }
}
