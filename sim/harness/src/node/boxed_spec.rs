//! A [`Spec`] or a [`Workload`] behind trait objects, so that the engine is compiled once for all specifications.
//!
//! Each box formats, compares, hashes and serializes exactly as its content does, so event logs and scenario files do not
//! show it.

use std::{
    any::{Any, TypeId, type_name},
    fmt::{self, Debug},
    hash::{Hash, Hasher},
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use serde::{Serialize, Serializer};
use sim_engine::{
    check::{linearizability::StateMachine, spec::Spec},
    record::history::RecordedOperation,
    util::random::Random,
    workload::{Anomaly, SpecVisitor, Workload},
};

/// `Eq` and `Hash` for trait objects.
pub(crate) trait DynEq: Any + Send + Sync {
    fn dyn_eq(&self, other: &dyn Any) -> bool;
    fn dyn_hash(&self, hasher: &mut dyn Hasher);
}

impl<T: Any + Eq + Hash + Send + Sync> DynEq for T {
    fn dyn_eq(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn dyn_hash(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

/// Implements `Eq` and `Hash` for a newtype around a pointer to a [`DynEq`].
macro_rules! compare_by_content {
    ($boxed:ty) => {
        impl PartialEq for $boxed {
            fn eq(&self, other: &Self) -> bool {
                DynEq::dyn_eq(&*self.0, &*other.0)
            }
        }

        impl Eq for $boxed {}

        impl Hash for $boxed {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                DynEq::dyn_hash(&*self.0, hasher);
            }
        }
    };
}
#[cfg(feature = "model")]
pub(crate) use compare_by_content;

/// Returns the content of a box that was filled with a `T`.
pub(crate) fn unbox<T: Any>(content: &dyn Any) -> &T {
    content.downcast_ref().expect("a value is unboxed as the type that was boxed")
}

trait AnyValue: DynEq + Debug {}

impl<T: DynEq + Debug> AnyValue for T {}

/// An immutable value: a response or, in a model, a message or a record.
#[derive(Clone)]
pub struct BoxedValue(Arc<dyn AnyValue>);

compare_by_content!(BoxedValue);

// `Io` holds responses, and is unwind safe.
impl UnwindSafe for BoxedValue {}
impl RefUnwindSafe for BoxedValue {}

impl BoxedValue {
    pub(crate) fn new(value: impl Any + Debug + Eq + Hash + Send + Sync) -> Self {
        Self(Arc::new(value))
    }

    pub(crate) fn as_any(&self) -> &dyn Any {
        &*self.0
    }

    pub(crate) fn get<T: Any>(&self) -> &T {
        unbox(&*self.0)
    }
}

impl Debug for BoxedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

trait AnyRequest: DynEq {
    fn as_any(&self) -> &dyn Any;
    fn as_debug(&self) -> &dyn Debug;
    fn as_serialize(&self) -> &dyn erased_serde::Serialize;
    fn key(&self) -> &str;
    fn is_read_only(&self) -> bool;
    fn type_name(&self) -> &'static str;
}

#[derive_where::derive_where(PartialEq, Eq, Hash; R)]
struct RequestOf<R> {
    request: R,
    #[derive_where(skip)]
    key: fn(&R) -> &str,
    #[derive_where(skip)]
    is_read_only: fn(&R) -> bool,
}

impl<R: Any + Debug + Eq + Hash + Serialize + Send + Sync> AnyRequest for RequestOf<R> {
    fn as_any(&self) -> &dyn Any {
        &self.request
    }

    fn as_debug(&self) -> &dyn Debug {
        &self.request
    }

    fn as_serialize(&self) -> &dyn erased_serde::Serialize {
        &self.request
    }

    fn key(&self) -> &str {
        (self.key)(&self.request)
    }

    fn is_read_only(&self) -> bool {
        (self.is_read_only)(&self.request)
    }

    fn type_name(&self) -> &'static str {
        type_name::<R>()
    }
}

/// A request of a specification or a workload.
#[derive(Clone)]
pub struct BoxedRequest(Arc<dyn AnyRequest>);

compare_by_content!(BoxedRequest);

impl BoxedRequest {
    pub(crate) fn new<S: Spec>(request: S::Request) -> Self {
        Self(Arc::new(RequestOf { request, key: S::key, is_read_only: S::is_read_only }))
    }

    fn of_workload<W: Workload>(request: W::Request) -> Self {
        Self(Arc::new(RequestOf { request, key: |_| "", is_read_only: |_| false }))
    }

    pub(crate) fn as_any(&self) -> &dyn Any {
        self.0.as_any()
    }

    pub fn get<R: Any>(&self) -> &R {
        unbox(self.0.as_any())
    }

    pub(crate) fn key(&self) -> &str {
        self.0.key()
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.0.is_read_only()
    }

    /// Returns the path of the request's type.
    pub(crate) fn type_name(&self) -> &'static str {
        self.0.type_name()
    }
}

impl Debug for BoxedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_debug().fmt(f)
    }
}

impl Serialize for BoxedRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        erased_serde::serialize(self.0.as_serialize(), serializer)
    }
}

trait AnyState: DynEq {
    fn duplicate(&self) -> BoxedState;
    fn apply_boxed(&mut self, request: &BoxedRequest) -> BoxedValue;
    fn apply_and_compare_boxed(
        &mut self,
        request: &BoxedRequest,
        recorded: Option<&BoxedValue>,
    ) -> bool;
}

impl<S: Spec> AnyState for S {
    fn duplicate(&self) -> BoxedState {
        BoxedState(Box::new(self.clone()))
    }

    fn apply_boxed(&mut self, request: &BoxedRequest) -> BoxedValue {
        BoxedValue::new(self.apply(request.get()))
    }

    fn apply_and_compare_boxed(
        &mut self,
        request: &BoxedRequest,
        recorded: Option<&BoxedValue>,
    ) -> bool {
        let response = self.apply(request.get());
        recorded.is_some_and(|recorded| *recorded.get::<S::Response>() == response)
    }
}

/// A state of a specification.
pub(crate) struct BoxedState(Box<dyn AnyState>);

compare_by_content!(BoxedState);

impl Clone for BoxedState {
    fn clone(&self) -> Self {
        self.0.duplicate()
    }
}

impl StateMachine for BoxedState {
    type Request = BoxedRequest;
    type Response = BoxedValue;

    fn apply(&mut self, request: &BoxedRequest) -> BoxedValue {
        self.0.apply_boxed(request)
    }

    fn key(request: &BoxedRequest) -> &str {
        request.key()
    }

    fn is_read_only(request: &BoxedRequest) -> bool {
        request.is_read_only()
    }

    fn apply_and_compare(&mut self, request: &BoxedRequest, recorded: Option<&BoxedValue>) -> bool {
        self.0.apply_and_compare_boxed(request, recorded)
    }
}

/// An operation of a history, in its boxes.
pub(crate) type BoxedOperation<'a> = RecordedOperation<&'a BoxedRequest, &'a BoxedValue>;

type Generate = Arc<dyn Fn(&[BoxedRequest], &mut Random, u64) -> BoxedRequest + Send + Sync>;
type Follow =
    Arc<dyn Fn(BoxedRequest, &BoxedRequest, &mut Random, u64) -> BoxedRequest + Send + Sync>;
type RotateKeys = Arc<dyn Fn(&BoxedRequest, u32) -> BoxedRequest + Send + Sync>;
type FinalReadAfter = Arc<dyn Fn(&BoxedRequest, &BoxedValue) -> Option<BoxedRequest> + Send + Sync>;
type CheckHistory = Arc<dyn Fn(&[BoxedOperation<'_>]) -> Result<(), Anomaly> + Send + Sync>;

/// The number of requests among which one with a certain key is sought.
const MAX_KEY_DRAWS: usize = 8;

/// The associated functions of a specification or a workload.
#[derive(Clone)]
pub struct SpecType {
    pub(crate) name: &'static str,
    /// Whether the system serves requests.
    pub(crate) has_clients: bool,
    /// The types of the requests and of the responses.
    pub(crate) types: [TypeId; 2],
    /// The state of a sequential specification, if there is one.
    pub(crate) initial_state: Option<fn() -> BoxedState>,
    /// The check of a workload that has none.
    pub(crate) check_history: Option<CheckHistory>,
    /// Generates the request that follows some others.
    pub generate: Generate,
    /// Turns a generated request into one that concerns the same data as an earlier one, as far as it can.
    pub(crate) follow: Follow,
    pub own_operations: Vec<String>,
    pub rotate_keys: RotateKeys,
    pub(crate) read_back: fn(&BoxedRequest) -> Option<BoxedRequest>,
    pub final_reads: Arc<dyn Fn() -> Vec<BoxedRequest> + Send + Sync>,
    /// Returns the final read that a request needs once it has been acknowledged, if any.
    pub(crate) final_read_after: FinalReadAfter,
    /// Parses a request. It gets RON's own deserializer, which must see the request's types to read a tagged or untagged enum.
    pub parse: fn(&ron::Options, &str) -> ron::error::SpannedResult<BoxedRequest>,
}

impl SpecType {
    pub(crate) fn of<S: Spec>() -> Self {
        Self {
            name: type_name::<S>(),
            has_clients: TypeId::of::<S>() != TypeId::of::<()>(),
            types: [TypeId::of::<S::Request>(), TypeId::of::<S::Response>()],
            initial_state: S::IS_SEQUENTIAL.then_some(|| BoxedState(Box::new(S::default()))),
            check_history: None,
            follow: Arc::new(|request, earlier, random, unique| {
                let draws =
                    std::iter::repeat_with(|| BoxedRequest::new::<S>(S::generate(random, unique)));
                let mut requests =
                    std::iter::once(request.clone()).chain(draws).take(MAX_KEY_DRAWS);
                requests.find(|it| it.key() == earlier.key()).unwrap_or(request)
            }),
            own_operations: Vec::new(),
            rotate_keys: Arc::new(|request, generation| {
                let mut request = request.get::<S::Request>().clone();
                S::rotate_keys(&mut request, generation);
                BoxedRequest::new::<S>(request)
            }),
            read_back: |request| S::read_back(request.get()).map(BoxedRequest::new::<S>),
            generate: Arc::new(|_, random, unique| {
                BoxedRequest::new::<S>(S::generate(random, unique))
            }),
            final_reads: Arc::new(|| {
                S::final_reads().into_iter().map(BoxedRequest::new::<S>).collect()
            }),
            final_read_after: Arc::new(|_, _| None),
            parse: |options, text| options.from_str(text).map(BoxedRequest::new::<S>),
        }
    }

    pub(crate) fn of_workload<W: Workload>(workload: W) -> Self {
        if let Some(spec) = W::visit_spec(BoxSpec) {
            return spec;
        }

        let workload = Arc::new(workload);
        let generator = workload.clone();
        let checker = workload.clone();
        let rotator = workload.clone();
        let follower = workload.clone();
        let reader = workload.clone();
        Self {
            name: type_name::<W>(),
            has_clients: true,
            types: [TypeId::of::<W::Request>(), TypeId::of::<W::Response>()],
            initial_state: None,
            check_history: Some(Arc::new(move |history| {
                checker.check_history(&Vec::from_iter(history.iter().map(unbox_operation)))
            })),
            follow: Arc::new(move |request, earlier, _, _| {
                let mut request = request.get::<W::Request>().clone();
                follower.reuse_arguments(&mut request, earlier.get());
                BoxedRequest::of_workload::<W>(request)
            }),
            own_operations: workload.own_operations(),
            rotate_keys: Arc::new(move |request, generation| {
                let mut request = request.get::<W::Request>().clone();
                rotator.rotate_keys_of(&mut request, generation);
                BoxedRequest::of_workload::<W>(request)
            }),
            read_back: |request| W::read_back_of(request.get()).map(BoxedRequest::of_workload::<W>),
            generate: Arc::new(move |earlier, random, unique| {
                let earlier = &mut earlier.iter().rev().map(BoxedRequest::get);
                BoxedRequest::of_workload::<W>(
                    generator.next_request_after(earlier, random, unique),
                )
            }),
            final_reads: Arc::new(move || {
                workload.final_requests().into_iter().map(BoxedRequest::of_workload::<W>).collect()
            }),
            final_read_after: Arc::new(move |request, response| {
                let read = reader.final_request_after(request.get(), response.get());
                read.map(BoxedRequest::of_workload::<W>)
            }),
            parse: |options, text| options.from_str(text).map(BoxedRequest::of_workload::<W>),
        }
    }

    pub(crate) fn accepts(&self, request: &BoxedRequest) -> bool {
        self.types[0] == request.0.as_any().type_id()
    }
}

struct BoxSpec;

impl SpecVisitor for BoxSpec {
    type Output = SpecType;

    fn visit<S: Spec>(self) -> SpecType {
        SpecType::of::<S>()
    }
}

fn unbox_operation<A: Any + Clone, R: Any + Clone>(
    op: &BoxedOperation<'_>,
) -> RecordedOperation<A, R> {
    let RecordedOperation {
        client, node, action, invoked, invoked_us, returned, returned_us, ..
    } = *op;
    let outcome = op.outcome.map(|response| response.get::<R>().clone());
    RecordedOperation {
        client,
        node,
        action: action.get::<A>().clone(),
        invoked,
        invoked_us,
        returned,
        returned_us,
        outcome,
    }
}
