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
    version: VersionState,
}

#[derive(Clone, Copy, Debug, Default)]
enum VersionState {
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
            VersionState::Nothing => None,
            VersionState::Known(version) => Some(version),
            VersionState::Above(version, _) => version,
        }
    }

    fn read(&mut self, found: Option<&Record>) -> bool {
        let Some(record) = found else { return matches!(self.version, VersionState::Nothing) };
        let value = record.value.as_ref().map(|value| value.as_str());
        let is_valid = match self.version {
            VersionState::Nothing => false,
            VersionState::Known(version) => version == record.version,
            VersionState::Above(floor, node) => {
                floor < Some(record.version) && node == record.version.node
            }
        };
        self.version = VersionState::Known(record.version);
        is_valid && value == self.value.as_deref()
    }
}

impl SequentialSpec for Versioned {
    type Op = (Action, NodeId);
    type Ret = Outcome;

    /// Applies an operation that never returned: a write with an unknown version.
    fn invoke(&mut self, (action, node): &Self::Op) -> Outcome {
        self.version = VersionState::Above(self.floor(), *node);
        self.value = match action {
            Action::Put(_, value, _) => Some(value.clone()),
            _ => None,
        };
        Outcome::Unknown("in flight")
    }

    fn is_valid_step(&mut self, (action, node): &Self::Op, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Ok(Answer::Found(found)) => self.read(found.as_ref()),
            Outcome::Ok(Answer::Written(version)) => {
                let is_valid = self.floor() < Some(*version);
                self.invoke(&(action.clone(), *node));
                self.version = VersionState::Known(*version);
                is_valid
            }
            Outcome::Ok(Answer::Listed(_)) | Outcome::Failed(_) | Outcome::Unknown(_) => false,
        }
    }
}

/// Returns the invocations and returns of operations that may have taken effect, in order. Indeterminate writes have no
/// return, and indeterminate reads are omitted.
fn events(history: &[Done]) -> Vec<(usize, bool)> {
    let mut events = Vec::new();
    for (index, done) in history.iter().enumerate() {
        let is_ok =
            matches!(done.outcome, Outcome::Ok(Answer::Written(_)) | Outcome::Ok(Answer::Found(_)));
        let is_unknown = matches!(done.outcome, Outcome::Unknown(_)) && done.action.is_write();
        if is_ok || is_unknown {
            events.push((done.invoked, index, true));
        }
        if let (true, Some(returned)) = (is_ok, done.returned) {
            events.push((returned, index, false));
        }
    }
    events.sort_unstable();
    events.into_iter().map(|(_, index, is_invocation)| (index, is_invocation)).collect()
}

pub fn versions_hold(history: &[Done]) -> bool {
    let mut tester = LinearizabilityTester::new(Versioned::default());
    for (index, is_invocation) in events(history) {
        let done = &history[index];
        let result = if is_invocation {
            tester.on_invoke(index, (done.action.clone(), NodeId(done.node)))
        } else {
            tester.on_return(index, done.outcome.clone())
        };
        result.expect("each operation has its own thread id");
    }
    tester.is_consistent()
}

/// Returns whether the history is linearizable for stateright's own register, which has no versions or deletes.
pub fn values_hold(history: &[Done]) -> bool {
    let mut tester = LinearizabilityTester::new(Register(None));
    for (index, is_invocation) in events(history) {
        let done = &history[index];
        let result = match (is_invocation, &done.action, &done.outcome) {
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
        result.expect("each operation has its own thread id");
    }
    tester.is_consistent()
}
