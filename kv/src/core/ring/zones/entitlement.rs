//! Entitlements: the fraction of the slots that each member should hold.

use super::rule::Rule;

/// The number of bisections that exhaust the precision of an `f64`.
const BISECTIONS: usize = 64;

/// A claim on part of a total.
struct Claim {
    weight: f64,
    /// The least and the most that it can get.
    min: f64,
    max: f64,
}

/// Divides a total by weight. What one claim cannot take, or must take, the others share.
fn divide(total: f64, claims: &[Claim]) -> Vec<f64> {
    let parts = |unit: f64| claims.iter().map(move |it| (it.weight * unit).clamp(it.min, it.max));

    // Bisect for the part per unit of weight at which the parts add up to the total. No weight is below 1, so that
    // part is at most the total.
    let mut low = 0.0;
    let mut high = total;
    for _ in 0..BISECTIONS {
        let middle = (low + high) / 2.0;
        if parts(middle).sum::<f64>() < total { low = middle } else { high = middle }
    }
    parts(high).collect()
}

/// Returns how many copies of the data each zone should hold: its weight's part, as far as the rule allows.
pub fn of_zones(rule: &Rule, weights: &[f64]) -> Vec<f64> {
    let claim = |zone| {
        let members = weights.iter().zip(rule.zone_of()).filter(|(_, it)| **it == zone);
        let (min, max) = rule.copies(zone).into_inner();
        let weight = members.map(|(weight, _)| weight).sum();
        Claim { weight, min: min as f64, max: max as f64 }
    };
    divide(rule.replicas() as f64, &Vec::from_iter((0..rule.zones()).map(claim)))
}

/// Returns each member's part of the copies that its zone holds. No member holds more than one.
pub fn of_members(rule: &Rule, weights: &[f64], copies: &[f64]) -> Vec<f64> {
    let mut parts = vec![0.0; weights.len()];
    for (zone, copies) in copies.iter().enumerate() {
        let members = (0..weights.len()).filter(|member| rule.zone_of()[*member] == zone);
        let claim = |member: usize| Claim { weight: weights[member], min: 0.0, max: 1.0 };
        let claims = Vec::from_iter(members.clone().map(claim));
        for (member, part) in members.zip(divide(*copies, &claims)) {
            parts[member] = part;
        }
    }
    parts
}
