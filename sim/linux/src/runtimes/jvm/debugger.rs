//! The debugger that makes a JVM report its source lines.
//!
//! A breakpoint is costly to set and to pass, so the debugger sets them in steps, within its [`Credit`]:
//!
//! 1. At first only `Thread.start` has one. A program without a second thread has no race.
//! 2. Then it *inspects* the project's classes, and a sample of the dependencies'. Each of their methods gets one at its entry.
//! 3. It *expands* a method that is entered, or is found on a stack. Each of its [places](super::bytecode) gets one.
//! 4. A place is *spent* after some passes, and loses its [breakpoint](super::breakpoints).
//! 5. A *renewal* arms the spent places again, and adds to the sample. It comes with a new thread, a new test or a new period.
//!
//! No step depends on whether stalls are drawn, listed or explained, so a list of stalls repeats its run.

use std::collections::{BTreeSet, VecDeque};

use harness::low_level::sort;
use litemap::LiteMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use super::jdwp::JavaThread;
use super::{
    breakpoints::LineBreakpoints,
    bytecode::places,
    classes::{ClassName, Files, RUNTIME_PACKAGES, Roots},
    connection::AgentConnection,
    credit::{Credit, TURNS_PER_PERIOD},
    jdwp::{AgentEvent, AgentPacket, ClassId, CodeLocation, Command, LineStart, MethodId, Reader},
};
use crate::{
    abi::Id,
    code::{Frame, Origin},
};

const THREAD_CLASS: &str = "Ljava/lang/Thread;";
/// The package that starts a thread in every JVM, before the program has begun.
const CLEANER_PACKAGE: &str = "Ljdk/internal/ref/";
/// A seed samples all classes of dependencies, or halves their share up to this often. A small share reaches those that load late.
const MAX_SAMPLE_HALVINGS: u64 = 2;

const NO_LINES: &str = "has Java classes without line numbers, whose lines get no stalls; compile them without -g:none";

/// The decision on a thread that has reported a line.
#[derive(PartialEq)]
pub(crate) enum Verdict {
    GoesOn,
    /// It goes on, and the place has been passed too often.
    IsHot,
    Stalls,
}

/// The kernel, as the debugger sees it.
pub(crate) trait Host: Files {
    /// Returns the seed of the sample of dependencies, unless they get no stalls.
    fn sample_seed(&self) -> Option<u64>;

    fn report_gap(&mut self, gap: &str);

    /// `file` is the name of the frame's source within its packages.
    fn pass_line(&mut self, thread: Id, thread_name: &str, file: &str, frame: Frame) -> Verdict;

    /// Begins the stall that is due. The thread stays suspended until [`Debugger::resume`].
    fn stall(&mut self, thread: Id, java_thread: JavaThread, stack: Vec<Frame>);
}

struct Class {
    name: ClassName,
    origin: Origin,
    is_inspected: bool,
    /// The name of its source within the packages, and the path of that if it is at hand.
    file: String,
    path: Option<String>,
}

#[derive(Default)]
struct Method {
    name: String,
    is_expanded: bool,
    lines: Vec<LineStart>,
    places: BTreeSet<u64>,
}

/// A thread at a breakpoint.
#[derive(Clone, Copy)]
struct LineHit {
    thread: Id,
    java_thread: JavaThread,
    location: CodeLocation,
}

/// A step that needs the replies to all earlier commands.
enum Followup {
    Send(Command),
    Handle(AgentEvent, Id),
    /// Requests the class that calls `Thread.start`, by the latest stack.
    IdentifyStarter,
    StartThread(JavaThread),
    Renew,
    Inspect(ClassId),
    Expand(MethodId),
    Rearm(CodeLocation),
    Report(LineHit),
    Stall(LineHit),
}

pub(crate) struct Debugger {
    connection: AgentConnection,
    tasks: VecDeque<Followup>,
    credit: Credit,

    /// The words of the command line that may be directories of classes.
    paths: Vec<String>,
    roots: Roots,
    thread_class: Option<ClassId>,
    classes: LiteMap<ClassId, Class>,
    methods: LiteMap<MethodId, Method>,
    breakpoints: LineBreakpoints,
    thread_names: LiteMap<JavaThread, String>,
    /// The latest stack that the agent has sent.
    stack: Vec<CodeLocation>,

    /// The number of the present test or load. Outside one, no stall is wanted and nothing is renewed.
    stage: Option<u64>,
    /// Whether the program has started a thread at all, and in this stage.
    has_threads: bool,
    has_threads_in_stage: bool,
    watches_classes: bool,
    renewals: u64,
    turns: u64,
}

impl Debugger {
    pub(crate) fn new(paths: Vec<String>) -> Self {
        Self {
            connection: AgentConnection::new(),
            tasks: VecDeque::new(),
            credit: Credit::FULL,
            paths,
            roots: Roots::default(),
            thread_class: None,
            classes: LiteMap::new(),
            methods: LiteMap::new(),
            breakpoints: LineBreakpoints::default(),
            thread_names: LiteMap::new(),
            stack: Vec::new(),
            stage: None,
            has_threads: false,
            has_threads_in_stage: false,
            watches_classes: false,
            renewals: 0,
            turns: 0,
        }
    }

    /// Returns the bytes for the agent. The caller removes those that it has sent.
    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.connection.output
    }

    pub(crate) fn resume(&mut self, thread: JavaThread) {
        self.send(Command::Resume(thread));
    }

    pub(crate) fn enter_stage(&mut self, stage: Option<u64>) {
        if std::mem::replace(&mut self.stage, stage) != stage {
            self.has_threads_in_stage = false;
            self.begin_period();
        }
    }

    /// Counts a turn of one of the program's own threads.
    pub(crate) fn count_turn(&mut self) {
        self.turns += 1;
        if self.turns == TURNS_PER_PERIOD {
            self.begin_period();
        }
    }

    fn begin_period(&mut self) {
        self.turns = 0;
        self.credit.earn();
        self.tasks.push_back(Followup::Renew);
    }

    /// Handles some bytes of the agent, and does what is due. An event among them is that of the thread `reporter`.
    pub(crate) fn advance(&mut self, host: &mut impl Host, bytes: &[u8], reporter: Id) {
        for packet in self.connection.receive(bytes) {
            match packet {
                AgentPacket::Reply { id, body } => {
                    // An error, such as that of an unloaded class, only leaves some code without stalls.
                    let command = self.connection.complete(id);
                    command.and_then(|command| self.accept(host, command, Reader(&body)));
                }
                AgentPacket::Event { event, resumption } => {
                    // The report of a breakpoint decides when its thread goes on.
                    let is_report = matches!(event, Some(AgentEvent::Breakpoint { .. }));
                    self.tasks.extend(event.map(|event| Followup::Handle(event, reporter)));
                    self.tasks.extend(resumption.filter(|_| !is_report).map(Followup::Send));
                }
            }
        }

        while self.connection.is_idle()
            && let Some(task) = self.tasks.pop_front()
        {
            self.perform(host, task);
        }
    }

    fn send(&mut self, command: Command) {
        self.connection.send(command);
        self.credit.spend();
    }

    fn send_all(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.send(command);
        }
    }

    /// Makes some tasks the next, in their order.
    fn do_next(
        &mut self,
        tasks: impl IntoIterator<Item = Followup, IntoIter: DoubleEndedIterator>,
    ) {
        for task in tasks.into_iter().rev() {
            self.tasks.push_front(task);
        }
    }

    fn perform(&mut self, host: &mut impl Host, task: Followup) {
        match task {
            Followup::Send(command) => self.send(command),
            Followup::Handle(AgentEvent::Start, _) => {
                self.send(Command::ClassPaths);
                self.send(Command::ClassesBySignature(THREAD_CLASS));
            }
            Followup::Handle(AgentEvent::NewClass { class, signature }, _) => {
                self.add_class(host, class, &signature);
                if self.rank_in_sample(host, class).is_some() {
                    self.inspect(class);
                }
            }
            Followup::Handle(AgentEvent::Breakpoint { thread: java_thread, location }, thread) => {
                self.handle_hit(LineHit { thread, java_thread, location });
            }
            Followup::IdentifyStarter => {
                self.send_all(
                    self.stack.get(1).map(|caller| Command::Signature(caller.method.class)),
                );
            }
            Followup::StartThread(parent) => self.handle_thread_start(parent),
            Followup::Renew => self.renew(host),
            Followup::Inspect(class) => self.inspect(class),
            Followup::Expand(method) => self.expand(method),
            Followup::Rearm(location) => {
                if self.credit.is_left() {
                    self.arm(location);
                }
            }
            Followup::Report(hit) => self.report(host, hit),
            Followup::Stall(hit) => {
                let stack = self.stack.iter().filter_map(|location| self.frame_at(*location));
                host.stall(hit.thread, hit.java_thread, stack.collect());
            }
        }
    }

    /// Handles the reply to a command. Returns `None` if that is an error.
    fn accept(&mut self, host: &mut impl Host, command: Command, mut body: Reader) -> Option<()> {
        match command {
            Command::ClassPaths => {
                let (directory, mut paths) = body.class_paths()?;
                paths.append(&mut self.paths);
                self.roots = Roots::find(host, &directory, &paths);
            }
            Command::ClassesBySignature(_) => {
                let class = body.first_class()?;
                self.thread_class = Some(class);
                self.send(Command::Methods(class));
            }
            Command::AllClasses => {
                for (class, signature) in body.classes()? {
                    self.add_class(host, class, &signature);
                }
            }
            Command::SourceFile(id) => {
                let class = self.classes.get_mut(&id)?;
                let Some(file) = body.string() else {
                    if class.origin == Origin::Project {
                        host.report_gap(NO_LINES);
                    }
                    return None;
                };
                class.file = class.name.in_package(&file);
                class.path = self.roots.source(host, &class.file);
                self.send(Command::Methods(id));
            }
            Command::Methods(class) => self.add_methods(body.methods(class)?),
            Command::LineTable(id) => self.methods.get_mut(&id)?.lines = body.line_table()?,
            Command::Bytecodes(id) => {
                let method = self.methods.get_mut(&id)?;
                method.places = places(&method.lines, &body.bytes()?);
                for offset in method.places.clone() {
                    self.arm(CodeLocation { method: id, offset });
                }
            }
            Command::SetBreakpoint { location, .. } => {
                self.breakpoints.confirm(location, body.int()?)
            }
            Command::Signature(_) => {
                self.has_threads = !body.string()?.starts_with(CLEANER_PACKAGE)
            }
            Command::Name(thread) => _ = self.thread_names.insert(thread, body.string()?),
            Command::Frames(_) => {
                self.stack = body.frames().unwrap_or_default();
                let methods = self.stack.iter().map(|location| Followup::Expand(location.method));
                self.do_next(Vec::from_iter(methods));
            }
            Command::WatchClasses(_)
            | Command::ClearBreakpoint(_)
            | Command::Resume(_)
            | Command::ResumeAll => {}
        }
        Some(())
    }
}

/// The choice of breakpoints.
impl Debugger {
    fn add_class(&mut self, host: &mut impl Host, id: ClassId, signature: &str) {
        let Some(name) = ClassName::of_signature(signature) else { return };
        let origin = self.roots.origin(host, &name);
        if origin != Origin::Runtime {
            let class =
                Class { name, origin, is_inspected: false, file: String::new(), path: None };
            self.classes.entry(id).or_insert(class);
        }
    }

    /// Returns the position of a class in the present sample, if it is there. The project's classes come first.
    fn rank_in_sample(&self, host: &impl Host, id: ClassId) -> Option<u64> {
        let class = self.classes.get(&id).filter(|class| !class.is_inspected)?;
        if class.origin == Origin::Project {
            return Some(0);
        }

        let seed = host.sample_seed()?;
        let halvings = xxh3_64_with_seed(&[], seed) % (MAX_SAMPLE_HALVINGS + 1);
        let rank = xxh3_64_with_seed(class.name.0.as_bytes(), seed.wrapping_add(self.renewals));
        (rank <= u64::MAX >> halvings).then_some(rank)
    }

    fn renew(&mut self, host: &impl Host) {
        if !self.has_threads || self.stage.is_none() {
            return;
        }
        if !std::mem::replace(&mut self.watches_classes, true) {
            self.send(Command::WatchClasses(RUNTIME_PACKAGES));
            self.send(Command::AllClasses);
            return self.do_next([Followup::Renew]);
        }

        // The credit may end before these tasks do, so each renewal takes them in another order.
        self.renewals += 1;
        let mut spent = Vec::from_iter(self.breakpoints.spent.iter().copied());
        if !spent.is_empty() {
            let first = xxh3_64_with_seed(&[], self.renewals) % spent.len() as u64;
            spent.rotate_left(first as usize);
        }
        sort::by_key(&mut spent, |location| self.origin_of(location.method));

        let ranked = |class: &ClassId| Some((self.rank_in_sample(host, *class)?, *class));
        let sample = sort::set(self.classes.keys().filter_map(ranked));
        let inspections = sample.into_iter().map(|(_, class)| Followup::Inspect(class));
        self.do_next(inspections.chain(spent.into_iter().map(Followup::Rearm)));
    }

    fn inspect(&mut self, id: ClassId) {
        let class = self.classes.get_mut(&id).expect("a sample has known classes");
        if self.credit.allows_class(class.origin) && !class.is_inspected {
            class.is_inspected = true;
            self.send(Command::SourceFile(id));
        }
    }

    fn add_methods(&mut self, methods: Vec<(MethodId, String)>) {
        for (method, name) in methods {
            let is_wanted = match self.origin_of(method) {
                Origin::Runtime => name == "start",
                // The initialization of a dependency seldom meets another thread.
                Origin::Dependency if name == "<clinit>" => false,
                // A coverage tool or the compiler has made these.
                _ => !name.starts_with('$') && !name.starts_with("access$"),
            };
            if is_wanted {
                self.methods.insert(method, Method { name, ..Method::default() });
                self.arm(CodeLocation { method, offset: 0 });
            }
        }
    }

    fn origin_of(&self, method: MethodId) -> Origin {
        self.classes.get(&method.class).map_or(Origin::Runtime, |class| class.origin)
    }

    fn expand(&mut self, id: MethodId) {
        let origin = self.origin_of(id);
        let Some(method) = self.methods.get_mut(&id) else { return };
        if origin != Origin::Runtime && !method.is_expanded && self.credit.allows_method(origin) {
            method.is_expanded = true;
            self.send(Command::LineTable(id));
            self.send(Command::Bytecodes(id));
        }
    }

    fn arm(&mut self, location: CodeLocation) {
        let commands = self.breakpoints.arm(location);
        self.send_all(commands);
    }
}

/// The passes of breakpoints.
impl Debugger {
    fn handle_hit(&mut self, hit: LineHit) {
        let thread = hit.java_thread;
        if Some(hit.location.method.class) == self.thread_class {
            self.do_next([Followup::StartThread(thread)]);
            if !self.has_threads {
                self.do_next([Followup::Send(Command::Frames(thread)), Followup::IdentifyStarter]);
            }
            return;
        }

        self.do_next([Followup::Expand(hit.location.method), Followup::Report(hit)]);
        if !self.thread_names.contains_key(&thread) {
            // It may have entered its outer methods before they had breakpoints.
            self.send(Command::Name(thread));
            self.send(Command::Frames(thread));
        }
    }

    fn handle_thread_start(&mut self, parent: JavaThread) {
        if self.has_threads && !std::mem::replace(&mut self.has_threads_in_stage, true) {
            self.credit = Credit::FULL;
        }

        let resumption = Followup::Send(Command::Resume(parent));
        if self.has_threads && self.credit.is_left() {
            self.do_next([Followup::Renew, Followup::Send(Command::Frames(parent)), resumption]);
        } else {
            self.do_next([resumption]);
        }
    }

    fn frame_at(&self, CodeLocation { method, offset }: CodeLocation) -> Option<Frame> {
        let class = self.classes.get(&method.class)?;
        let method = self.methods.get(&method)?;
        let start = method.lines.iter().rfind(|start| start.offset <= offset)?;

        let function = format!("{}.{}", class.name.without_package(), method.name);
        let path = class.path.as_ref().unwrap_or(&class.file);
        Some(Frame::at_line(Some(function), path, start.line, class.origin))
    }

    fn report(&mut self, host: &mut impl Host, hit: LineHit) {
        let LineHit { thread, java_thread, location } = hit;
        let origin = self.origin_of(location.method);
        let method = self.methods.get(&location.method);
        let is_place = method.is_some_and(|method| method.places.contains(&location.offset));
        let may_be_place = is_place || method.is_some_and(|method| !method.is_expanded);

        let verdict = match self.frame_at(location).filter(|_| is_place) {
            Some(frame) => {
                let name = self.thread_names.entry(java_thread).or_default();
                host.pass_line(thread, name, &self.classes[&location.method.class].file, frame)
            }
            None => Verdict::IsHot,
        };

        // A stall at every pass needs its breakpoint to stay, so such a pass is free while there is credit.
        if !may_be_place {
            let command = self.breakpoints.remove(location);
            self.send_all(command);
        } else if verdict != Verdict::Stalls || !self.credit.allows_method(origin) {
            let is_hot = verdict == Verdict::IsHot;
            let max_passes = if is_hot { 1 } else { self.credit.max_passes(origin) };
            let commands = self.breakpoints.pass(location, max_passes);
            self.send_all(commands);
        }

        if verdict == Verdict::Stalls {
            self.send(Command::Frames(java_thread));
            self.do_next([Followup::Stall(hit)]);
        } else {
            self.resume(java_thread);
        }
    }
}
