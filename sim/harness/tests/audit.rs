//! The audit after healing, when a node stops being a member between convergence and its turn.

use harness::{
    Outcome, Violation,
    low_level::{
        invariant::HasInvariants,
        operator::{HasOperator, Operator},
        property::{HasProperties, Property},
        register::Action,
        run::Run,
        scenario::Plain,
        swarm,
        system::{Input, Io, RecordedOperationOf, ScenarioOf, System},
        tally::Tally,
        world::World,
    },
};
use strum::VariantArray;

/// Two nodes, of which n2 never replies. As their operator, it may know that n2 has left.
struct Pair {
    knows_of_departure: bool,
}

impl System for Pair {
    type Setup = Plain;
    type Birth = ();
    type Node = u32;
    type Message = ();
    type Timer = ();
    type Entry = ();
    type Action = Action;
    type Ask = ();
    type Reply = ();
    type Answer = ();
    type Client = ();
    type Wish = ();
    type Change = ();

    fn start(_: &Plain, id: u32, (): (), _: Vec<()>, _: Io<Self>) -> u32 {
        id
    }

    fn step(id: &mut u32, input: Input<Self>, io: &Io<Self>) {
        if let (1, Input::Ask(request, ())) = (*id, input) {
            io.answer(request, ());
        }
    }

    fn patience_us(_: &Plain) -> u64 {
        100_000
    }

    fn client(_: &Plain) {}

    fn ask(_: Option<&mut ()>, _: u64, _: &Action, _: &u32, _: &mut Tally) {}

    fn outcome(
        _: Option<&()>,
        _: &RecordedOperationOf<Self>,
        (): (),
        _: Option<&u32>,
    ) -> Outcome<()> {
        Outcome::Ok(())
    }
}

impl HasInvariants for Pair {
    type Watch = ();
}

impl HasOperator for Pair {
    type Operator = Self;
}

impl Operator<Self> for Pair {
    fn new(_: &ScenarioOf<Self>) -> Self {
        Self { knows_of_departure: false }
    }

    fn birth(&self) {}

    fn audit(&self, _: &World<Self>, _: &[RecordedOperationOf<Self>]) -> Vec<(u32, Action)> {
        vec![(1, Action::Get), (2, Action::Get)]
    }

    fn may_be_audited(&self, node: u32) -> bool {
        node == 1 || !self.knows_of_departure
    }
}

#[derive(Clone, Copy, VariantArray)]
enum NoProperties {}

impl Property<()> for NoProperties {
    fn judge(self, (): &(), _: &mut Tally) -> Result<(), Violation> {
        match self {}
    }
}

impl HasProperties for Pair {
    type Evidence = ();
    type Property = NoProperties;
    type Held = ();

    fn evidence(_: &ScenarioOf<Self>, _: &World<Self>, _: &Self, _: &[RecordedOperationOf<Self>]) {}
}

#[test]
fn audit_skips_a_departed_node_but_not_a_silent_member() {
    let mut scenario = swarm::scenario(0, 2, 1, &[Action::Get]);
    scenario.faults.clear();
    let violated_property = |knows_of_departure| {
        let mut run = Run::<Pair>::new(&scenario, false);
        run.operator_mut().knows_of_departure = knows_of_departure;
        while let Some(at) = run.next_at() {
            run.advance(at);
        }
        run.close().violation.map(|violation| violation.property)
    };

    assert_eq!(violated_property(true), None);
    assert_eq!(violated_property(false), Some("liveness"));
}
