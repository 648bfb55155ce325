//! The start of a runner, from which the further runs of its family branch.

use std::sync::Mutex;

use crate::{
    exec::job::Caches,
    plan::{Family, Plan},
    pool::lock,
};

/// It is that of one family, that of its latest run. So its memory and its processes are those of one runner, and end with it.
#[derive(Default)]
pub(crate) struct Snapshot(Mutex<Option<(Family, Caches)>>);

impl Snapshot {
    pub(crate) fn caches_for(&self, plan: &Plan) -> Caches {
        let family = plan.family();
        let mut latest = lock(&self.0);
        latest.take_if(|(known, _)| *known != family);
        latest.get_or_insert_with(|| (family, Caches::default())).1.clone()
    }
}
