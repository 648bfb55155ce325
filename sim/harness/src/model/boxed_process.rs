//! A process that can be copied and compared, behind a trait object, so that the model checker is compiled once for all
//! node types.

use std::hash::{Hash, Hasher};

use sim_engine::check::violation::Violation;

use crate::node::{
    boxed_spec::{BoxedValue, DynEq, compare_by_content},
    context::Context,
    interface::{Io, Node},
    process::{Outputs, Process, ProcessInput, ProcessView},
};

/// What a start or a step has done.
pub(super) struct Step {
    pub(super) context: Context,
    pub(super) outputs: Outputs<BoxedValue, BoxedValue>,
}

/// Starts a process with the records that it has recovered.
pub(super) type Start = fn(Context, &[BoxedValue]) -> Result<(BoxedProcess, Step), Violation>;

/// A node that the model checker can explore.
pub(super) trait Explorable:
    Node<Message: Eq + Hash + Send + Sync, Record: Eq + Hash + Send + Sync>
    + Clone
    + Eq
    + Hash
    + Send
    + Sync
{
}

impl<N> Explorable for N where
    N: Node<Message: Eq + Hash + Send + Sync, Record: Eq + Hash + Send + Sync>
        + Clone
        + Eq
        + Hash
        + Send
        + Sync
{
}

trait AnyProcess: ProcessView + DynEq {
    fn duplicate(&self) -> BoxedProcess;
    fn step_boxed(
        &mut self,
        input: ProcessInput<BoxedValue>,
        context: Context,
    ) -> Result<Step, Violation>;
}

impl<N: Explorable> AnyProcess for Process<N> {
    fn duplicate(&self) -> BoxedProcess {
        BoxedProcess(Box::new(self.clone()))
    }

    fn step_boxed(
        &mut self,
        input: ProcessInput<BoxedValue>,
        context: Context,
    ) -> Result<Step, Violation> {
        let mut io = Io::new(context);
        self.step(input, |message| message.get::<N::Message>().clone(), &mut io)?;
        Ok(finish(io))
    }
}

fn finish<N: Explorable>(mut io: Io<N>) -> Step {
    let mut outputs = Outputs::new();
    outputs.fill(&mut io, BoxedValue::new, BoxedValue::new);
    Step { context: io.context, outputs }
}

/// A process of any type.
pub(super) struct BoxedProcess(Box<dyn AnyProcess>);

compare_by_content!(BoxedProcess);

impl Clone for BoxedProcess {
    fn clone(&self) -> Self {
        self.0.duplicate()
    }
}

impl BoxedProcess {
    /// The [`Start`] of the node type `N`.
    pub(super) fn start<N: Explorable>(
        context: Context,
        recovered: &[BoxedValue],
    ) -> Result<(Self, Step), Violation> {
        let mut records = Vec::with_capacity(recovered.len());
        for record in recovered {
            records.push(record.get::<N::Record>().clone());
        }

        let mut io = Io::<N>::new(context);
        let process = Process::start(&mut io, records)?;
        Ok((Self(Box::new(process)), finish(io)))
    }

    pub(super) fn step(
        &mut self,
        input: ProcessInput<BoxedValue>,
        context: Context,
    ) -> Result<Step, Violation> {
        self.0.step_boxed(input, context)
    }

    pub(super) fn view(&self) -> &dyn ProcessView {
        &*self.0
    }
}
