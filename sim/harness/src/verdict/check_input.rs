//! The standard input of a check or of a final test command: the history, or on request the entire run.

use serde_json::{Map, Value, json};
use sim_engine::{
    interface::system::RecordedOperationOf,
    platform::topology::NodeId,
    record::{
        fault_log::{FaultLog, LoggedFault},
        history::RecordedOperation,
    },
};

use crate::node::{adapter::Adapter, boxed_spec::BoxedValue, checks::Checks, link::RunLink};

/// The field that the input of an entire run adds to each operation.
const NODE: &str = "node";

/// The parts of a run that a check may read.
pub(crate) struct CheckInput<'a> {
    pub(crate) checks: &'a Checks,
    pub(crate) history: &'a [RecordedOperationOf<Adapter>],
    pub(crate) link: &'a RunLink,
}

impl CheckInput<'_> {
    /// Formats the history, with a line for each operation.
    pub(crate) fn history_text(&self) -> String {
        self.lines().into_iter().map(|line| line + "\n").collect()
    }

    /// Formats the operations with their nodes, and the faults, as one object. `names` are those of the nodes.
    pub(crate) fn run_text(&self, log: &FaultLog, names: &[String]) -> Result<String, String> {
        let name = |node: &NodeId| &names[*node as usize - 1];
        let redirections = self.link.redirections.borrow();

        let mut operations = Vec::new();
        for ((id, operation), line) in (0..).zip(self.history).zip(self.lines()) {
            let mut fields: Map<String, Value> =
                serde_json::from_str(&line).map_err(|error| error.to_string())?;
            let node = redirections.get(&id).unwrap_or(&operation.node);
            if fields.insert(NODE.into(), json!(name(node))).is_some() {
                return Err(format!(
                    "its input gives each operation the field `{NODE}`, so rename the argument of that name"
                ));
            }
            operations.push(fields);
        }

        let describe = |fault: &LoggedFault| {
            json!({
                "fault": fault.name,
                "nodes": fault.nodes.iter().map(name).collect::<Vec<_>>(),
                "began": fault.began_us,
                "ended": fault.ended_us,
            })
        };
        let faults: Vec<Value> = log.faults().iter().map(describe).collect();
        Ok(format!("{}\n", json!({ "operations": operations, "faults": faults })))
    }

    fn lines(&self) -> Vec<String> {
        let Some(vocabulary) = self.checks.vocabulary() else { return Vec::new() };
        let errors = self.link.errors.borrow();

        let mut lines = Vec::new();
        for (id, op) in (0..).zip(self.history) {
            let operation = RecordedOperation {
                client: op.client,
                node: op.node,
                action: op.action.0.as_any(),
                invoked: op.invoked,
                invoked_us: op.invoked_us,
                returned: op.returned,
                returned_us: op.returned_us,
                outcome: op.outcome.map(BoxedValue::as_any),
            };
            lines.push(vocabulary.history_line(&operation, errors.get(&id).map(String::as_str)));
        }
        lines
    }
}
