//! Stateright's linearizability checker, applied to a versioned register and a plain one.

use kv::core::{
    record::{Record, Version},
    types::{NodeId, Value},
};
use sim::{
    scenario::Action,
    system::{Answer, Done, Outcome},
    text::as_text::AsText as _,
};
use stateright::semantics::{
    ConsistencyTester, LinearizabilityTester, SequentialSpec,
    register::{Register, RegisterOp, RegisterRet},
};

/// A register whose writes return strictly increasing versions.
#[derive(Clone, Debug, Default)]
struct Versioned {
    value: Option<String>,
    /// The current version, or a lower bound if it has not been observed.
    version: Held,
}

#[derive(Clone, Copy, Debug, Default)]
enum Held {
    #[default]
    Nothing,
    Known(Version),
    /// The lower bound and the coordinator of an indeterminate write.
    Above(Option<Version>, NodeId),
}

impl Versioned {
    /// Returns the exclusive lower bound on future versions.
    fn floor(&self) -> Option<Version> {
        match self.version {
            Held::Nothing => None,
            Held::Known(version) => Some(version),
            Held::Above(version, _) => version,
        }
    }

    fn read(&mut self, found: Option<&Record>) -> bool {
        let Some(record) = found else { return matches!(self.version, Held::Nothing) };
        let value = record.value.as_ref().map(|value| value.as_str());
        let fits = match self.version {
            Held::Nothing => false,
            Held::Known(version) => version == record.version,
            Held::Above(floor, node) => floor < Some(record.version) && node == record.version.node,
        };
        self.version = Held::Known(record.version);
        fits && value == self.value.as_deref()
    }
}

impl SequentialSpec for Versioned {
    type Op = (Action, NodeId);
    type Ret = Outcome;

    /// Applies an operation that never returned: a write with an unknown version.
    fn invoke(&mut self, (action, node): &Self::Op) -> Outcome {
        self.version = Held::Above(self.floor(), *node);
        self.value = match action {
            Action::Put(_, value, _) => Some(value.clone()),
            Action::PutFor(..) | Action::Delete(..) | Action::Get(..) | Action::List(_) => None,
        };
        Outcome::Unknown("in flight")
    }

    fn is_valid_step(&mut self, (action, node): &Self::Op, told: &Outcome) -> bool {
        match told {
            Outcome::Ok(Answer::Found(found)) => self.read(found.as_ref()),
            Outcome::Ok(Answer::Written(version)) => {
                let fits = self.floor() < Some(*version);
                self.invoke(&(action.clone(), *node));
                self.version = Held::Known(*version);
                fits
            }
            Outcome::Ok(Answer::Listed(_)) | Outcome::Failed(_) | Outcome::Unknown(_) => false,
        }
    }
}

/// Returns the invocations and returns of operations that may have taken effect, in order. Indeterminate writes have no
/// return, and indeterminate reads are omitted.
fn moments(history: &[Done]) -> Vec<(usize, bool)> {
    let mut moments = Vec::new();
    for (index, done) in history.iter().enumerate() {
        let is_ok =
            matches!(done.outcome, Outcome::Ok(Answer::Written(_)) | Outcome::Ok(Answer::Found(_)));
        let is_unknown = matches!(done.outcome, Outcome::Unknown(_)) && done.action.is_write();
        if is_ok || is_unknown {
            moments.push((done.invoked, index, true));
        }
        if let (true, Some(returned)) = (is_ok, done.returned) {
            moments.push((returned, index, false));
        }
    }
    moments.sort_unstable();
    moments.into_iter().map(|(_, index, begins)| (index, begins)).collect()
}

pub fn versions_hold(history: &[Done]) -> bool {
    let mut tester = LinearizabilityTester::new(Versioned::default());
    for (index, begins) in moments(history) {
        let done = &history[index];
        let told = match begins {
            true => tester.on_invoke(index, (done.action.clone(), NodeId(done.node))),
            false => tester.on_return(index, done.outcome.clone()),
        };
        told.expect("each operation is a thread of its own");
    }
    tester.is_consistent()
}

/// Returns whether the history is linearizable for stateright's own register, which has no versions or deletes.
pub fn values_hold(history: &[Done]) -> bool {
    let mut tester = LinearizabilityTester::new(Register(None));
    for (index, begins) in moments(history) {
        let done = &history[index];
        let told = match (begins, &done.action, &done.outcome) {
            (true, Action::Put(_, value, _), _) => {
                tester.on_invoke(index, RegisterOp::Write(Some(Value::trusted(value))))
            }
            (true, ..) => tester.on_invoke(index, RegisterOp::Read),
            (false, _, Outcome::Ok(Answer::Found(found))) => {
                let value = found.as_ref().and_then(|record| record.value.clone());
                tester.on_return(index, RegisterRet::ReadOk(value))
            }
            (false, ..) => tester.on_return(index, RegisterRet::WriteOk),
        };
        told.expect("each operation is a thread of its own");
    }
    tester.is_consistent()
}
