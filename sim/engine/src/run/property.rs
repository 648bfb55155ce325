//! Properties: checkers of a finished run.

use strum::VariantArray;

use crate::{
    check::violation::Violation,
    interface::system::{RecordedOperationOf, ScenarioOf},
    record::tally::Tally,
    run::operator::HasOperator,
    world::World,
};

/// A system whose finished runs are checked against properties.
pub trait HasProperties: HasOperator {
    /// The input of the checkers. Use plain values, so that each checker can be tested with handwritten input.
    type Evidence;
    /// The properties, as a fieldless enum. All variants are checked, in declaration order.
    type Property: Property<Self::Evidence>;
    /// A node's final state for one key, shown in the story of a violation.
    type Held: Clone;

    /// Collects the checkers' input from a finished run.
    fn evidence(
        scenario: &ScenarioOf<Self>,
        world: &World<Self>,
        operator: &Self::Operator,
        history: &[RecordedOperationOf<Self>],
    ) -> Self::Evidence;

    /// Checks the properties of a finished run. By default, those are the variants of [`HasProperties::Property`].
    fn check_properties(
        evidence: &Self::Evidence,
        _history: &[RecordedOperationOf<Self>],
        tally: &mut Tally,
    ) -> Option<Violation> {
        check_properties::<_, Self::Property>(evidence, tally)
    }

    /// Returns each running node's final state for `key`.
    fn held(world: &World<Self>, operator: &Self::Operator, key: &str) -> Vec<(u32, Self::Held)> {
        let _ = (world, operator, key);
        Vec::new()
    }
}

/// The properties of a system, checked against evidence of type `E`.
pub trait Property<E>: VariantArray + Copy + 'static {
    /// Checks this property. The checker may count coverage events in `tally`.
    ///
    /// # Errors
    ///
    /// Returns the violation if the property does not hold.
    fn judge(self, evidence: &E, tally: &mut Tally) -> Result<(), Violation>;
}

/// Checks all properties. Returns the first violation, with the names of any other violated properties.
pub fn check_properties<E, P: Property<E>>(evidence: &E, tally: &mut Tally) -> Option<Violation> {
    let violations: Vec<Violation> =
        P::VARIANTS.iter().filter_map(|property| property.judge(evidence, tally).err()).collect();

    let mut violations = violations.into_iter();
    let first = violations.next()?;
    let also = violations.map(|other| other.property).collect();
    Some(Violation { also, ..first })
}
