//! Coverage-guided fuzzing: decodes a fuzzer's bytes into a [`Plan`]. For a `Node`, call
//! `Sim::fuzz` instead.
//!
//! The first eight bytes are a seed, so the fuzzer can reach whatever the generator draws. Every further eight are one edit of
//! that seed's plan: of a request, a fault, an administrative operation or the fate of a message. Edits have a fixed size, so a
//! changed byte changes only its own edit.
//!
//! Code coverage is the only feedback, because abstract states of the protocols found no more bugs.

use arbitrary::{Arbitrary, Unstructured};
use serde::{Serialize, de::DeserializeOwned};
use strum::VariantArray;

use super::{aimed::gray_failures, determinism::recheck, swarm, sweep::caught};
use crate::{
    check::violation::Violation,
    input::{
        fault::{Fault, FaultName},
        network::{Fate, Sent},
        plan::Plan,
        scenario::{Action, AdminOperation, Operation, ScheduledAdminOperation, Setup},
    },
    run::{Verdict, property::HasProperties},
    util::{
        fresh_thread,
        panics::{add_panic_location, quiet_this_thread},
        random::Random,
    },
};

/// The maximum number of edits in an input. Further bytes are ignored.
pub const MAX_EDITS: u32 = 32;
/// One in this many passing runs is repeated, to check determinism.
const RECHECK_ONE_IN: u64 = 16;

/// The plan of a [`Generator`].
pub type Generated<G> =
    Plan<<G as Generator>::Cluster, <G as Generator>::Action, <G as Generator>::Change>;

/// The parts of decoding that depend on the system.
pub trait Generator {
    /// The cluster settings.
    type Cluster: Setup;
    /// A client's request.
    type Action: Action;
    /// An administrative operation.
    type Change: AdminOperation + Clone + Serialize + DeserializeOwned;

    /// Generates the plan of a seed, which must be valid and within the fault budget.
    fn plan(&self, seed: u64) -> Generated<Self>;

    /// Draws a request to run beside `neighbor`. `edit` is unique in the plan, and from 1 to [`MAX_EDITS`].
    fn action(&self, neighbor: &Self::Action, edit: u32, random: &mut Random) -> Self::Action;

    /// Draws an administrative operation, which may concern `node`. By default there is none.
    fn change(&self, node: u32, random: &mut Random) -> Option<Self::Change> {
        let _ = (node, random);
        None
    }

    /// Returns whether the system's guarantees apply to a valid plan.
    fn is_within_budget(&self, plan: &Generated<Self>) -> bool;
}

#[derive(Clone, Copy, VariantArray)]
enum EditKind {
    AddRequest,
    RemoveRequests,
    RedirectRequest,
    DelayRequest,
    AddFault,
    AddGrayFailure,
    MoveFault,
    RemoveFault,
    AddChange,
    DropMessage,
    DuplicateMessage,
    DelayMessage,
    /// Draws the latencies and the aimed faults again.
    Reseed,
}

struct Edit {
    kind: EditKind,
    node: u8,
    /// A share of the load's duration or of the requests, or the number of a message.
    position: u16,
    /// A duration or a count.
    size: u8,
    /// A kind of fault, a fault, or a second node.
    choice: u8,
    /// The seed of all other parameters.
    seed: u16,
}

impl Arbitrary<'_> for Edit {
    fn arbitrary(input: &mut Unstructured<'_>) -> arbitrary::Result<Self> {
        let kind = *input.choose(EditKind::VARIANTS)?;
        let (node, position, size, choice, seed) = input.arbitrary()?;
        Ok(Self { kind, node, position, size, choice, seed })
    }
}

/// Decodes any bytes into a valid plan. An edit that would exceed the fault budget is left out, and the others still apply.
pub fn decode<G: Generator>(generator: &G, input: &[u8]) -> Generated<G> {
    let mut input = Unstructured::new(input);
    let mut plan = generator.plan(input.arbitrary().unwrap_or_default());

    for number in 1..=MAX_EDITS {
        if input.is_empty() {
            break;
        }
        let Ok(edit) = input.arbitrary::<Edit>() else { break };

        let mut edited = plan.clone();
        let is_applied = edit.apply(generator, number, &mut edited).is_some();
        if is_applied && edited.check().is_ok() && generator.is_within_budget(&edited) {
            plan = edited;
        }
    }
    plan
}

impl Edit {
    /// Returns `None` if the plan lacks what the edit refers to.
    fn apply<G: Generator>(
        &self,
        generator: &G,
        number: u32,
        plan: &mut Generated<G>,
    ) -> Option<()> {
        // Scale the edit's bytes to this plan, so that any value means something. Each kind uses only some of these.
        let random = &mut Random::new(self.seed.into(), "edit");
        let nodes = plan.cluster.nodes();
        let [node, peer] = [self.node, self.choice].map(|byte| 1 + u32::from(byte) % nodes);
        let at_ms = self.share(plan.heal_at_ms);
        let for_ms = 1 + self.scaled(plan.heal_at_ms / 2);
        let request = self.share(plan.operations.len() as u64) as usize;
        let fault = usize::from(self.choice).checked_rem(plan.faults.len());
        let pause_us = self.scaled(plan.heal_at_ms * 250);
        // The range in which the network itself reorders messages.
        let (min_us, max_us) = plan.network.usual.latency_us;
        let delay_us = min_us + self.scaled(10 * max_us);
        let sent = |fate| Sent { from: node, to: peer, after: (self.position % 256).into(), fate };

        match self.kind {
            EditKind::AddRequest => {
                let neighbor = plan.operations.get(request)?;
                let action = generator.action(&neighbor.action, number, random);
                let added = Operation { client: neighbor.client, after_us: 0, node, action };
                plan.operations.insert(request + 1, added);
            }
            EditKind::RemoveRequests => {
                let count = 1 + self.scaled(plan.operations.len().checked_sub(request + 1)? as u64);
                plan.operations.drain(request..request + count as usize);
            }
            EditKind::RedirectRequest => plan.operations.get_mut(request)?.node = node,
            EditKind::DelayRequest => plan.operations.get_mut(request)?.after_us = pause_us,
            EditKind::AddFault => {
                let name = FaultName::BASIC[usize::from(self.choice) % FaultName::BASIC.len()];
                let kind = swarm::fault(name, nodes, node, random);
                plan.faults.push(Fault { at_ms, for_ms, kind });
            }
            EditKind::AddGrayFailure => {
                // A load of one millisecond has exactly one gray failure, whose times the edit replaces.
                let mut added = gray_failures(nodes, 1, random).pop()?;
                added.at_us = at_ms * 1_000;
                added.for_us = for_ms * 1_000;
                plan.extension.faults.push(added);
            }
            EditKind::MoveFault => plan.faults[fault?].at_ms = at_ms,
            EditKind::RemoveFault => _ = plan.faults.remove(fault?),
            EditKind::AddChange => {
                let kind = generator.change(node, random)?;
                plan.changes.push(ScheduledAdminOperation { at_ms, kind });
            }
            EditKind::DropMessage => plan.extension.fates.push(sent(Fate::Lost)),
            EditKind::DuplicateMessage => {
                plan.extension.fates.push(sent(Fate::Twice(min_us, delay_us)))
            }
            EditKind::DelayMessage => plan.extension.fates.push(sent(Fate::HeldBack(delay_us))),
            EditKind::Reseed => plan.seed = random.random_range(0..=u64::MAX),
        }
        Some(())
    }

    /// Returns the position as a number below `total`, unless that is zero.
    fn share(&self, total: u64) -> u64 {
        (total * u64::from(self.position)) >> u16::BITS
    }

    /// Returns the size as a number up to `max`. The scale is quadratic, so that small and large ones are both common.
    fn scaled(&self, max: u64) -> u64 {
        max * u64::from(self.size).pow(2) / u64::from(u8::MAX).pow(2)
    }
}

/// Calls `run`, which runs the plan of `input` and takes `keep_text`, and returns its violation. A panic counts as one, and
/// bypasses the panic hook, in which libFuzzer aborts.
///
/// Each failing input, each of at most one byte, and one in 16 of the others run twice. If the two logs differ, the violation is
/// [nondeterministic](crate::low_level::sweep::is_nondeterministic).
pub fn check<S: HasProperties>(
    input: &[u8],
    run: impl Fn(bool) -> Verdict<S> + Sync,
) -> Option<Violation> {
    let run = |keep_text| {
        quiet_this_thread();
        caught(|| run(keep_text))
    };

    let first = || {
        let mut verdict = run(false);
        if let Some(violation) = &mut verdict.violation {
            add_panic_location(&mut violation.what);
        }
        (verdict.hash, verdict.violation)
    };

    // A fresh thread, so that the run does not depend on earlier ones.
    let ran = fresh_thread::run(first);
    let (hash, violation) = ran.unwrap_or_else(|panic| std::panic::resume_unwind(panic));

    let is_sampled =
        input.len() <= 1 || xxhash_rust::xxh3::xxh3_64(input).is_multiple_of(RECHECK_ONE_IN);
    if is_sampled || violation.is_some() { recheck(hash, violation, None, run) } else { None }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::input::scenario::Plain;

    #[derive(Clone, Debug, PartialEq, Hash, Serialize, serde::Deserialize)]
    struct Put(u32);

    impl Action for Put {
        fn key(&self) -> &str {
            ""
        }

        fn name(&self) -> &'static str {
            "put"
        }
    }

    /// Its seeds have no faults, and its budget is one.
    struct OneFault;

    impl Generator for OneFault {
        type Cluster = Plain;
        type Action = Put;
        type Change = ();

        fn plan(&self, seed: u64) -> Generated<Self> {
            let mut scenario = swarm::scenario(seed, 3, 2, &[Put(0)]);
            scenario.faults.clear();
            scenario.into()
        }

        fn action(&self, _: &Put, edit: u32, _: &mut Random) -> Put {
            Put(edit)
        }

        fn is_within_budget(&self, plan: &Generated<Self>) -> bool {
            plan.faults.len() <= 1
        }
    }

    fn input(kinds: &[EditKind]) -> Vec<u8> {
        let edits = kinds.iter().flat_map(|kind| [*kind as u8, 0, 0, 0, 0, 0, 0, 0]);
        [0; 8].into_iter().chain(edits).collect()
    }

    #[test]
    #[ignore = "slow without optimization; run by `cargo verify --all`"]
    fn edits_generate_every_kind_of_fault_that_suits_any_system() {
        let mut random = Random::new(0, "inputs");
        let mut names = BTreeSet::new();
        for length in 0..400 {
            let input = Vec::from_iter((0..length).map(|_| random.random_range(0..256_u32) as u8));
            let plan = decode(&OneFault, &input);
            assert_eq!(Plan::parse(&plan.text()).unwrap(), plan);
            names.extend(plan.faults.iter().map(|fault| fault.kind.name()));
            names.extend(plan.planned_faults().iter().map(|fault| fault.kind.name()));
        }
        // The other kinds suit only some systems, so they come from the generator's plan.
        let planned = [FaultName::Clog.name(), FaultName::StalledFsync.name()];
        let basic = FaultName::BASIC.iter().map(|fault| fault.name());
        assert_eq!(names, basic.chain(planned).collect());
    }

    #[test]
    fn edit_beyond_the_budget_is_left_out_and_later_ones_apply() {
        let plan = decode(
            &OneFault,
            &input(&[EditKind::AddFault, EditKind::AddFault, EditKind::AddRequest]),
        );
        assert_eq!((plan.faults.len(), &plan.operations[1].action), (1, &Put(3)));
    }

    #[test]
    fn changed_byte_changes_only_its_edit() {
        let mut input = input(&[EditKind::AddFault, EditKind::AddRequest, EditKind::DropMessage]);
        let mut expected = decode(&OneFault, &input);

        input[11] = 128;
        expected.faults[0].at_ms = expected.heal_at_ms / 2;
        assert_eq!(decode(&OneFault, &input), expected);
    }

    #[test]
    fn input_of_any_length_is_bounded() {
        let requests = |input: &[u8]| decode(&OneFault, input).operations.len();
        assert_eq!(requests(&vec![0; 1 << 20]), requests(&[]) + MAX_EDITS as usize);
    }
}
