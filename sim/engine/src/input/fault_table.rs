//! The table of faults, from which generators, runs and summaries take their rules.

/// Defines [`FaultName`] and its rows from one list, so that no type lacks a row, and no row a column.
macro_rules! fault_table {
    ($(
        $type:ident $name:literal $default:ident $nodes:ident $timing:ident $roles:ident $alone:ident
        [$($prerequisite:ident $(($other:ident))?),*]
    )*) => {
        /// A kind of fault, without its parameters.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
        #[non_exhaustive]
        pub enum FaultName {
            $(#[doc = concat!("The fault \"", $name, "\".")] $type,)*
        }

        static ROWS: &[Row] = &[$(Row {
            name: $name,
            default: ByDefault::$default,
            nodes: NodeKinds::$nodes,
            timing: Timing::$timing,
            roles: RoleRule::$roles,
            alone: OnLoneNode::$alone,
            prerequisites: &[$(Prerequisite::$prerequisite $((FaultName::$other))?),*],
        },)*];
    };
}

// Generators and messages follow the order of the rows, so a new row goes last.
fault_table! {
    // type        name                            default nodes      timing roles     alone   prerequisites
    Crash          "crash"                         On      All        Span   Crashable Dropped []
    CrashAll       "crash of all"                  On      All        Span   Converted Dropped []
    CrashPoint     "crash within a step"           On      All        Span   Crashable Dropped []
    Rot            "rot"                           On      OwnJournal Span   Any       Dropped []
    FullDisk       "full disk"                     Off     Files      Span   Any       Dropped []
    SlowDisk       "slow disk"                     On      All        Span   Any       Dropped [Fault(Pause)]
    Pause          "pause"                         On      All        Span   Pausable  Dropped []
    Stall          "pause with requests"           On      All        Span   Converted Dropped []
    Slow           "slow node"                     On      All        Span   Any       Dropped []
    Partition      "partition"                     On      All        Span   Any       Dropped []
    OneWay         "one-way partition"             On      All        Span   Any       Dropped []
    Flapping       "flapping partition"            On      All        Span   Any       Dropped []
    Storm          "storm"                         On      All        Span   Any       Dropped []
    LongTail       "long tail"                     On      All        Span   Any       Dropped []
    ClockJump      "clock jump"                    On      All        Span   Any       Dropped [ClockJumps]
    Clog           "clogged link"                  On      All        Span   Any       Dropped [Fault(Slow), Fault(LongTail)]
    StalledFsync   "stalled fsync"                 On      All        Span   Any       Dropped [Fault(SlowDisk)]
    TornLog        "torn log"                      On      Rust       Span   Crashable Kept    [AnyCrash]
    LateDuplicate  "late duplicate"                On      Rust       Event  Any       Dropped [Duplicates, Fault(Clog)]
    HotSpot        "hot spot"                      On      All        Span   Entry     Dropped []
    ProcessCrash   "process crash"                 On      Streams    Span   Crashable Dropped [AnyCrash]
    Fragmentation  "fragmentation"                 On      Streams    Span   Any       Dropped []
    StreamReset    "stream reset"                  On      Streams    Event  Any       Dropped []
    TaskReordering "task reordering"               On      Services   Early  Any       Kept    [Fault(Pause)]
    LongOutage     "long outage"                   On      Timers     Span   Converted Dropped []
    FileCrashPoint "crash between file operations" On      Files      Early  Crashable Dropped [Fault(Crash), Fault(CrashPoint)]
    FailedFsync    "failed fsync"                  Off     Files      Span   Any       Dropped []
    Corruption     "disk corruption"               Off     Files      Event  Any       Dropped []
    GracefulStop   "graceful stop"                 On      Programs   Event  Crashable Dropped [AnyCrash]
    Upgrade        "upgrade"                       On      Programs   Event  Any       Dropped []
    ThreadStall    "stalled thread"                On      Programs   Span   Pausable  Dropped [Fault(Pause)]
    AtSite         "fault at a site"               On      Programs   Span   Any       Dropped []
    TimerSlack     "timer slack"                   On      Programs   Span   Pausable  Dropped [Fault(Pause)]
}

impl FaultName {
    /// The kinds that a scenario can list without a plan, and of which an operator is informed. They are the table's first rows.
    pub const BASIC: &[Self] =
        <Self as strum::VariantArray>::VARIANTS.split_at(Self::Clog as usize).0;

    /// Iterates over all types, in the order of the table.
    #[doc(hidden)]
    pub fn all() -> impl Iterator<Item = Self> {
        <Self as strum::VariantArray>::VARIANTS.iter().copied()
    }

    /// Iterates over the types that are off by default.
    #[doc(hidden)]
    pub fn optional() -> impl Iterator<Item = Self> {
        Self::all().filter(|fault| fault.row().default == ByDefault::Off)
    }

    #[doc(hidden)]
    pub fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// Returns the name used in options, logs and tables.
    pub fn name(self) -> &'static str {
        self.row().name
    }
}

/// The rules of one type of fault.
pub struct Row {
    /// The name in options, logs, tallies and JSON. It also seeds the fault's random stream, so it never changes.
    name: &'static str,
    pub default: ByDefault,
    pub nodes: NodeKinds,
    pub(crate) timing: Timing,
    pub roles: RoleRule,
    pub alone: OnLoneNode,
    /// The fault is off unless all of these hold.
    pub prerequisites: &'static [Prerequisite],
}

/// Whether a test that does not name a fault gets it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ByDefault {
    On,
    /// A correct system may fail it, so it needs `with_fault`.
    Off,
}

/// The kinds of node to which a fault applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NodeKinds {
    All,
    /// State machines and services. A program has no records or messages of its own.
    Rust,
    /// Services and programs.
    Streams,
    Services,
    Programs,
    /// Any node that uses files.
    Files,
    /// Any node that sets timers.
    Timers,
    /// A `System` with its own journal, and so no `Node`.
    OwnJournal,
}

/// When a fault acts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    /// From its start to its end. One at time zero begins after the nodes have started.
    Span,
    /// Like `Span`, but one at time zero applies to the starts of the nodes too.
    Early,
    /// Once. It has no end.
    Event,
}

/// The nodes that may get a fault, in a cluster with roles.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RoleRule {
    Any,
    /// Those that are neither reliable nor fault-free.
    Crashable,
    /// Those that are not fault-free.
    Pausable,
    /// Those to which requests may be diverted.
    Entry,
    /// The fault may become another type, so a pass does not report its absence.
    Converted,
}

/// The rule for the faults of a type in the aimed run of a single node with files, before it adds those of files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnLoneNode {
    Kept,
    Dropped,
}

/// A condition on the options of a test.
#[derive(Clone, Copy)]
pub enum Prerequisite {
    /// This fault is on. A test that turns off a delay assumes a bound, which similar faults would break.
    Fault(FaultName),
    /// Some kind of crash is on.
    AnyCrash,
    /// Links may duplicate messages.
    Duplicates,
    /// The test has turned on `clock_jumps`.
    ClockJumps,
}
