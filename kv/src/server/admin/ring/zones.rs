//! The report on zones and shares, for `RING` and for the plan of a rebalance.

use serde_json::{Value, json};

use crate::core::ring::{Ring, ZoneLoss};

/// Returns what the loss of each zone would cost.
pub fn describe(ring: &Ring) -> Value {
    let describe = |loss: ZoneLoss| {
        json!({
            "name": loss.zone,
            "members": Vec::from_iter(loss.members.iter().map(ToString::to_string)),
            "slots_without_quorum": loss.slots_without_quorum,
            "slots_lost": loss.slots_lost,
            "keeps_majority": loss.keeps_majority,
        })
    };
    ring.zone_losses().into_iter().map(describe).collect()
}

/// Says in words which losses a ring survives, unless it has no zones.
pub fn summary(ring: &Ring) -> Option<String> {
    let losses = Some(ring.zone_losses()).filter(|losses| !losses.is_empty())?;
    let zones = |is_affected: &dyn Fn(&ZoneLoss) -> bool| {
        let names =
            Vec::from_iter(losses.iter().filter(|it| is_affected(it)).map(|it| it.zone.as_str()));
        (!names.is_empty()).then(|| names.join(" or "))
    };
    let loses_data = zones(&|loss| loss.slots_lost > 0)
        .map(|zones| format!("without zone {zones}, data is lost"));
    let loses_quorum =
        zones(&|loss| loss.slots_lost == 0 && loss.slots_without_quorum > 0).map(|zones| {
            format!("without zone {zones}, no data is lost, but some slots have no quorum")
        });
    let loses_majority = zones(&|loss| loss.slots_lost == 0 && !loss.keeps_majority).map(|zones| {
        format!("without zone {zones}, too few members remain to change the ring, or to resume after a pause or a restart")
    });

    let risks = Vec::from_iter([loses_data, loses_quorum, loses_majority].into_iter().flatten());
    Some(if risks.is_empty() {
        "survives the loss of any one zone: every slot keeps its quorum".into()
    } else {
        format!("may NOT survive the loss of a zone: {}", risks.join("; "))
    })
}
