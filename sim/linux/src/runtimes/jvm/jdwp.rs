//! The packets of the Java Debug Wire Protocol, as far as the debugger needs them.
//!
//! Each id has eight bytes, as in every JVM for x86-64.

use harness::low_level::sort;

pub(super) const HANDSHAKE: &[u8] = b"JDWP-Handshake";

const HEADER_BYTES: usize = 11;
const REPLY_FLAG: u8 = 0x80;

/// The kinds of events.
const BREAKPOINT: u8 = 2;
const CLASS_PREPARE: u8 = 8;
const VM_START: u8 = 90;
/// The threads that an event suspends.
const EVENT_THREAD: u8 = 1;
const ALL_THREADS: u8 = 2;
/// The kinds of a request's filters.
const COUNT: u8 = 1;
const CLASS_EXCLUDE: u8 = 6;
const LOCATION_ONLY: u8 = 7;
/// The tag of a class in a location. The agent ignores it.
const CLASS_TAG: u8 = 1;
/// The flags of a method that only forwards a call, is native, or is abstract.
const WITHOUT_OWN_CODE: u32 = 0x40 | 0x100 | 0x400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JavaThread(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClassId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MethodId {
    pub(super) class: ClassId,
    number: u64,
}

/// An instruction, by its offset in the bytecodes of its method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CodeLocation {
    pub(super) method: MethodId,
    pub(super) offset: u64,
}

/// The start of a stretch of bytecodes that belong to one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LineStart {
    pub(super) offset: u64,
    pub(super) line: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Command {
    ClassPaths,
    AllClasses,
    ClassesBySignature(&'static str),
    Signature(ClassId),
    SourceFile(ClassId),
    Methods(ClassId),
    LineTable(MethodId),
    Bytecodes(MethodId),
    Name(JavaThread),
    Frames(JavaThread),
    /// Requests an event for each new class, except in the packages with these prefixes.
    WatchClasses(&'static [&'static str]),
    /// Without `only_pass`, each pass is an event.
    SetBreakpoint {
        location: CodeLocation,
        only_pass: Option<u32>,
    },
    /// It takes the number of the breakpoint's request.
    ClearBreakpoint(u32),
    Resume(JavaThread),
    ResumeAll,
}

#[derive(Debug)]
pub(super) enum AgentEvent {
    Start,
    NewClass { class: ClassId, signature: String },
    Breakpoint { thread: JavaThread, location: CodeLocation },
}

#[derive(Debug)]
pub(super) enum AgentPacket {
    /// An error has no body.
    Reply { id: u32, body: Vec<u8> },
    /// `resumption` is the command that ends its suspension of threads.
    Event { event: Option<AgentEvent>, resumption: Option<Command> },
}

#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    fn int(self, value: u32) -> Self {
        self.bytes(&value.to_be_bytes())
    }

    fn long(self, value: u64) -> Self {
        self.bytes(&value.to_be_bytes())
    }

    fn string(self, text: &str) -> Self {
        self.int(text.len() as u32).bytes(text.as_bytes())
    }

    fn method(self, method: MethodId) -> Self {
        self.long(method.class.0).long(method.number)
    }
}

impl Command {
    pub(super) fn encode(self, id: u32) -> Vec<u8> {
        let body = Writer::default();
        let (set_and_number, body) = match self {
            Self::ClassesBySignature(signature) => ([1, 2], body.string(signature)),
            Self::AllClasses => ([1, 3], body),
            Self::ResumeAll => ([1, 9], body),
            Self::ClassPaths => ([1, 13], body),
            Self::Signature(class) => ([2, 1], body.long(class.0)),
            Self::Methods(class) => ([2, 5], body.long(class.0)),
            Self::SourceFile(class) => ([2, 7], body.long(class.0)),
            Self::LineTable(method) => ([6, 1], body.method(method)),
            Self::Bytecodes(method) => ([6, 3], body.method(method)),
            Self::Name(thread) => ([11, 1], body.long(thread.0)),
            Self::Resume(thread) => ([11, 3], body.long(thread.0)),
            // A length of -1 stands for all frames.
            Self::Frames(thread) => ([11, 6], body.long(thread.0).int(0).int(u32::MAX)),
            Self::WatchClasses(excluded) => {
                let mut body =
                    body.bytes(&[CLASS_PREPARE, EVENT_THREAD]).int(excluded.len() as u32);
                for prefix in excluded {
                    body = body.bytes(&[CLASS_EXCLUDE]).string(&format!("{prefix}*"));
                }
                ([15, 1], body)
            }
            Self::SetBreakpoint { location: CodeLocation { method, offset }, only_pass } => {
                let filters = 1 + u32::from(only_pass.is_some());
                let mut body = body.bytes(&[BREAKPOINT, EVENT_THREAD]).int(filters);
                body = body.bytes(&[LOCATION_ONLY, CLASS_TAG]).method(method).long(offset);
                if let Some(pass) = only_pass {
                    body = body.bytes(&[COUNT]).int(pass);
                }
                ([15, 1], body)
            }
            Self::ClearBreakpoint(request) => ([15, 2], body.bytes(&[BREAKPOINT]).int(request)),
        };

        let header = Writer::default().int((HEADER_BYTES + body.0.len()) as u32).int(id);
        header.bytes(&[0]).bytes(&set_and_number).bytes(&body.0).0
    }
}

/// The rest of a packet. Each method returns `None` if that is too short.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl Reader<'_> {
    fn array<const LENGTH: usize>(&mut self) -> Option<[u8; LENGTH]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn int(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn long(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.int()?).map(|_| item(self)).collect()
    }

    fn class(&mut self) -> Option<ClassId> {
        let _tag = self.byte()?;
        self.long().map(ClassId)
    }

    pub(super) fn location(&mut self) -> Option<CodeLocation> {
        let method = MethodId { class: self.class()?, number: self.long()? };
        Some(CodeLocation { method, offset: self.long()? })
    }

    /// Reads the first event of a packet. No two of the debugger's requests match at once.
    fn event(&mut self) -> Option<AgentPacket> {
        let policy = self.byte()?;
        let _count = self.int()?;
        let kind = self.byte()?;
        let _request = self.int()?;
        let thread = JavaThread(self.long()?);

        let event = match kind {
            VM_START => Some(AgentEvent::Start),
            CLASS_PREPARE => {
                Some(AgentEvent::NewClass { class: self.class()?, signature: self.string()? })
            }
            BREAKPOINT => Some(AgentEvent::Breakpoint { thread, location: self.location()? }),
            _ => None,
        };
        let resumption = match policy {
            EVENT_THREAD => Some(Command::Resume(thread)),
            ALL_THREADS => Some(Command::ResumeAll),
            _ => None,
        };
        Some(AgentPacket::Event { event, resumption })
    }
}

/// The bodies of replies.
impl Reader<'_> {
    pub(super) fn bytes(&mut self) -> Option<Vec<u8>> {
        self.list(Self::byte)
    }

    pub(super) fn string(&mut self) -> Option<String> {
        Some(String::from_utf8_lossy(&self.bytes()?).into())
    }

    /// Returns the working directory and the class path.
    pub(super) fn class_paths(&mut self) -> Option<(String, Vec<String>)> {
        Some((self.string()?, self.list(Self::string)?))
    }

    pub(super) fn first_class(&mut self) -> Option<ClassId> {
        let _count = self.int()?;
        self.class()
    }

    /// Returns each class with its signature.
    pub(super) fn classes(&mut self) -> Option<Vec<(ClassId, String)>> {
        self.list(|reader| {
            let class = (reader.class()?, reader.string()?);
            let _status = reader.int()?;
            Some(class)
        })
    }

    /// Returns each method that has code of its own, with its name.
    pub(super) fn methods(&mut self, class: ClassId) -> Option<Vec<(MethodId, String)>> {
        let methods = self.list(|reader| {
            let method = (MethodId { class, number: reader.long()? }, reader.string()?);
            let _signature = reader.string()?;
            Some((reader.int()? & WITHOUT_OWN_CODE == 0).then_some(method))
        })?;
        Some(methods.into_iter().flatten().collect())
    }

    /// Returns the starts in the order of their offsets.
    pub(super) fn line_table(&mut self) -> Option<Vec<LineStart>> {
        let _bounds = [self.long()?, self.long()?];
        let mut starts =
            self.list(|reader| Some(LineStart { offset: reader.long()?, line: reader.int()? }))?;
        sort::ascending(&mut starts);
        Some(starts)
    }

    pub(super) fn frames(&mut self) -> Option<Vec<CodeLocation>> {
        self.list(|reader| {
            let _id = reader.long()?;
            reader.location()
        })
    }
}

/// Removes the first packet of a stream, if that is complete.
pub(super) fn take_packet(stream: &mut Vec<u8>) -> Option<AgentPacket> {
    let mut header = Reader(stream);
    let length = (header.int()? as usize).max(HEADER_BYTES);
    let id = header.int()?;
    let flags = header.byte()?;
    let body = stream.get(HEADER_BYTES..length)?.to_vec();
    stream.drain(..length);

    if flags & REPLY_FLAG != 0 {
        return Some(AgentPacket::Reply { id, body });
    }
    Some(Reader(&body).event().unwrap_or(AgentPacket::Event { event: None, resumption: None }))
}
