//! Zones and weights: replicas spread over failure domains, and shares in proportion to capacity.

mod balancer;
mod entitlement;
pub(super) mod placement;
mod rebalance;
mod rule;
mod survival;
#[cfg(test)]
mod tests;

pub(super) use self::{placement::Side, rule::Rule};
pub use self::{
    placement::{Placement, PlacementError, Weight, Zone},
    rebalance::ReconfigurationError,
    survival::ZoneLoss,
};
