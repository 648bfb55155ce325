//! A [`Node`] behind trait objects, so that the simulation is compiled once for all node types.
//!
//! Nothing here assumes that the nodes of a cluster have one type. Each host owns its boxed node, a message is unboxed by
//! its own type and not by that of its sender, and a predicate sees only the nodes of the type that it was written for.

use std::{
    any::{Any, TypeId, type_name},
    fmt::{self, Debug},
    sync::Arc,
};

use sim_engine::{
    check::violation::Violation,
    interface::segment::SegmentSummary,
    platform::{site::Site, tcp::packet::Portable, topology::NodeId},
    util::text::abridged,
};

use super::{
    boxed_spec::{BoxedRequest, SpecType},
    context::Context,
    interface::{Io, Node, Request},
    process::{Outputs, Process, ProcessInput, ProcessView},
    watchdog::run_callback,
};

/// `Clone` for a trait object.
trait AnyClone: Any + Debug {
    fn duplicate(&self) -> Box<dyn AnyClone>;
}

impl<T: Any + Clone + Debug> AnyClone for T {
    fn duplicate(&self) -> Box<dyn AnyClone> {
        Box::new(self.clone())
    }
}

/// A record of a node's log, or the content of a message. It formats as its content does.
pub struct BoxedData(Box<dyn AnyClone>);

impl BoxedData {
    fn new(value: impl Any + Clone + Debug) -> Self {
        Self(Box::new(value))
    }

    fn into_inner<T: Any>(self) -> T {
        let content: Box<dyn Any> = self.0;
        *content.downcast().expect("a node gets values of its own types")
    }
}

impl Clone for BoxedData {
    fn clone(&self) -> Self {
        Self(AnyClone::duplicate(&*self.0))
    }
}

impl Debug for BoxedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The functions of a sender's type on its messages.
struct MessageType {
    name: fn() -> &'static str,
    describe: fn(&dyn Any) -> Option<String>,
    summarize: fn(&dyn Any) -> Option<SegmentSummary>,
    refuse: fn(&dyn Any) -> Option<BoxedMessage>,
    resets: fn(&dyn Any) -> Option<[BoxedMessage; 2]>,
    export: fn(&dyn Any) -> Option<Box<dyn Any>>,
}

/// All that a story needs of a message. Unlike the message, it can leave its thread.
#[derive(Clone)]
pub(crate) struct Transcript {
    debug: String,
    description: Option<String>,
    summary: Option<SegmentSummary>,
}

impl Debug for Transcript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.debug)
    }
}

/// A message, with its sender's way to describe it.
#[derive(Clone)]
pub struct BoxedMessage {
    content: BoxedData,
    of_type: &'static MessageType,
}

impl BoxedMessage {
    pub(crate) fn new<N: Node>(message: N::Message) -> Self {
        let of_type = const {
            &MessageType {
                name: type_name::<N::Message>,
                export: |message| (N::KERNEL?.export)(message.downcast_ref()?),
                describe: |message| N::describe(message.downcast_ref()?),
                summarize: |message| (N::KERNEL?.summarize)(message.downcast_ref()?),
                refuse: |message| (N::KERNEL?.refuse)(message.downcast_ref()?).map(Self::new::<N>),
                resets: |message| {
                    Some((N::KERNEL?.resets)(message.downcast_ref()?)?.map(Self::new::<N>))
                },
            }
        };
        Self { content: BoxedData::new(message), of_type }
    }

    pub(crate) fn transcript(&self) -> Transcript {
        Transcript {
            debug: abridged(self, 2_000),
            description: self.describe(),
            summary: self.summarize(),
        }
    }

    /// Returns a message that a story shows as it would the original.
    pub(crate) fn of_transcript(transcript: Transcript) -> Self {
        let of_type = &MessageType {
            name: type_name::<Transcript>,
            describe: |message| message.downcast_ref::<Transcript>()?.description.clone(),
            summarize: |message| message.downcast_ref::<Transcript>()?.summary,
            refuse: |_| None,
            resets: |_| None,
            export: |_| None,
        };
        Self { content: BoxedData::new(transcript), of_type }
    }

    /// Returns whether the message has the type with this id.
    pub(crate) fn is(&self, message_type: TypeId) -> bool {
        let content: &dyn Any = &*self.content.0;
        content.type_id() == message_type
    }

    pub(crate) fn type_name(&self) -> &'static str {
        (self.of_type.name)()
    }

    #[cfg(feature = "async")]
    pub(crate) fn into_inner<T: Any>(self) -> T {
        self.content.into_inner()
    }

    /// Returns the message in a form that an async service of any type takes, if it has one.
    pub(super) fn export(&self) -> Option<Box<dyn Any>> {
        (self.of_type.export)(&*self.content.0)
    }

    /// Returns the message as a packet, if it is one.
    pub(crate) fn packet(&self) -> Option<Portable> {
        Some(*self.export()?.downcast().ok()?)
    }

    /// Summarizes the message, if it is a segment of a stream.
    pub(crate) fn summarize(&self) -> Option<SegmentSummary> {
        (self.of_type.summarize)(&*self.content.0)
    }

    /// Returns the response of a machine whose process has died.
    pub(super) fn refuse(&self) -> Option<Self> {
        (self.of_type.refuse)(&*self.content.0)
    }

    /// Returns the messages that reset its stream, at its receiver and at its sender.
    pub(super) fn resets(&self) -> Option<[Self; 2]> {
        (self.of_type.resets)(&*self.content.0)
    }

    /// Describes the message in the node's words. A story has no use for more than a few lines of it.
    pub(crate) fn describe(&self) -> Option<String> {
        // Only a story asks for it, so a panic must not change the verdict.
        let text = run_callback(|| (self.of_type.describe)(&*self.content.0))
            .unwrap_or_else(|_| Some("`describe` panicked".into()))?;
        Some(abridged(&format_args!("{text}"), 2_000))
    }
}

impl Debug for BoxedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content.fmt(f)
    }
}

/// A process of any type, with its environment.
pub(crate) trait BoxedNode {
    fn context(&self) -> &Context;

    fn context_mut(&mut self) -> &mut Context;

    /// Returns the process, unless its start has failed.
    fn process(&self) -> Option<&dyn ProcessView>;

    fn start(&mut self, recovered: Vec<BoxedData>) -> Result<(), Violation>;

    /// Runs one input. Without a process it does nothing.
    fn step(&mut self, input: ProcessInput<BoxedMessage>) -> Result<(), Violation>;

    /// Moves the outputs of the last start or step to `outputs`.
    fn move_outputs(&mut self, outputs: &mut Outputs<BoxedMessage, BoxedData>);

    /// Returns the segments with which the kernel closes the streams of the process, which dies.
    fn close_streams(&mut self) -> Vec<(NodeId, BoxedMessage)>;

    /// Ends the process, with or without its destructors.
    fn stop(&mut self, skips_destructors: bool);
}

struct TypedNode<N: Node> {
    process: Option<Process<N>>,
    io: Io<N>,
}

impl<N: Node> BoxedNode for TypedNode<N> {
    fn context(&self) -> &Context {
        &self.io.context
    }

    fn context_mut(&mut self) -> &mut Context {
        &mut self.io.context
    }

    fn process(&self) -> Option<&dyn ProcessView> {
        Some(self.process.as_ref()?)
    }

    fn start(&mut self, recovered: Vec<BoxedData>) -> Result<(), Violation> {
        let mut records = Vec::with_capacity(recovered.len());
        for record in recovered {
            records.push(record.into_inner());
        }
        self.process = Some(Process::start(&mut self.io, records)?);
        Ok(())
    }

    fn step(&mut self, input: ProcessInput<BoxedMessage>) -> Result<(), Violation> {
        let Some(process) = &mut self.process else { return Ok(()) };
        process.step(input, |message| message.content.into_inner(), &mut self.io)
    }

    fn move_outputs(&mut self, outputs: &mut Outputs<BoxedMessage, BoxedData>) {
        outputs.fill(&mut self.io, BoxedMessage::new::<N>, BoxedData::new);
    }

    fn close_streams(&mut self) -> Vec<(NodeId, BoxedMessage)> {
        let mut boxed = Vec::new();
        for (to, segment) in self.process.as_mut().map(Process::close_streams).unwrap_or_default() {
            boxed.push((to, BoxedMessage::new::<N>(segment)));
        }
        boxed
    }

    fn stop(&mut self, skips_destructors: bool) {
        if let Some(process) = self.process.take()
            && skips_destructors
        {
            process.leak();
        }
    }
}

/// The associated items of a node type.
#[derive(Clone, Copy)]
pub(crate) struct NodeType {
    pub(crate) name: &'static str,
    pub(crate) spec: fn() -> SpecType,
    pub(crate) message_type: TypeId,
    pub(crate) logs_records: bool,
    pub(crate) is_async: bool,
    pub(crate) check_build: fn() -> Result<(), String>,
    /// Creates a node that has yet to start.
    pub(crate) create: fn(Context) -> Box<dyn BoxedNode>,
}

impl NodeType {
    pub(crate) fn of<N: Node>() -> Self {
        Self {
            name: type_name::<N>(),
            spec: SpecType::of::<N::Spec>,
            message_type: TypeId::of::<N::Message>(),
            logs_records: N::LOGS_RECORDS,
            is_async: N::KERNEL.is_some(),
            check_build: N::check_build,
            create: |context| Box::new(TypedNode::<N> { process: None, io: Io::new(context) }),
        }
    }
}

/// A running node, as the checks see it.
#[derive(Clone, Copy)]
pub(crate) struct RunningNode<'a> {
    pub(crate) id: NodeId,
    pub(crate) node: &'a dyn Any,
    /// A model has no roles.
    pub(crate) site: Option<&'a Site>,
}

/// A function of the running nodes.
type Condition<T> = Arc<dyn Fn(&[RunningNode<'_>]) -> T + Send + Sync>;

/// A predicate of the running nodes.
pub(crate) type Predicate = Condition<bool>;

/// A condition that the nodes must reach after healing. It describes what is missing.
pub(crate) type Goal = Condition<Option<String>>;

/// A predicate of a node and the requests that have succeeded.
pub(crate) type Durability = Arc<dyn Fn(&dyn Any, &[&BoxedRequest]) -> bool + Send + Sync>;

/// Boxes a predicate of the nodes of type `N`.
pub(crate) fn predicate<N: Node>(
    holds: impl Fn(&[&N]) -> bool + Send + Sync + 'static,
) -> Predicate {
    Arc::new(move |running| holds(&nodes_of_type(running)))
}

/// Limits a predicate or a goal to the nodes of one role.
pub(crate) fn in_role<T: 'static>(role: String, condition: Condition<T>) -> Condition<T> {
    Arc::new(move |running| {
        let has_role =
            |node: &&RunningNode<'_>| node.site.is_some_and(|site| site.role_name() == role);
        condition(&Vec::from_iter(running.iter().filter(has_role).copied()))
    })
}

fn nodes_of_type<'a, N: Node>(running: &[RunningNode<'a>]) -> Vec<&'a N> {
    let mut nodes = Vec::with_capacity(running.len());
    for RunningNode { node, .. } in running {
        if let Some(node) = node.downcast_ref() {
            nodes.push(node);
        }
    }
    nodes
}

/// Returns the goal that `view` is equal on all nodes of type `N`.
pub(crate) fn agreement<N: Node, V: PartialEq + Debug>(
    view: impl Fn(&N) -> V + Send + Sync + 'static,
) -> Goal {
    Arc::new(move |running| {
        let mut views =
            running.iter().filter_map(|it| Some((it.id, view(it.node.downcast_ref()?))));
        let (first_id, first) = views.next()?;
        let (other_id, other) = views.find(|(_, other)| *other != first)?;

        Some(format!(
            "the replicas differ: n{first_id} has {}, and n{other_id} has {}",
            abridged(&first, 200),
            abridged(&other, 200)
        ))
    })
}

/// Boxes a predicate of a node of type `N` and the requests that have succeeded.
pub(crate) fn durability<N: Node>(
    reflects: impl Fn(&N, &[&Request<N>]) -> bool + Send + Sync + 'static,
) -> Durability {
    Arc::new(move |node, requests| {
        let requests: Vec<_> = requests.iter().map(|request| request.get()).collect();
        node.downcast_ref().is_none_or(|node| reflects(node, &requests))
    })
}
