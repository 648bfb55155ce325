//! The checklist of the mix: lists that follow from the store's code, of which the mix must reach every entry.
//!
//! The *mix* is the default sweep of `cargo sim`. A *probe* is a place in the store that records that it was
//! reached.
//!
//! | List | Source |
//! | --- | --- |
//! | Bounds, and timeouts | `scenario/bounds.txt` and `scenario/timeouts.txt`, which a test compares with the code |
//! | Kinds of message, each the only one that is lost | `MessageKind` |
//! | Ways to stop and start a node under load | `Lifecycle` |
//! | Monitors, each on every kind of operation to which its rule applies | `Rule` |

use std::cell::Cell;

use kv::core::env::Request;
use sim_engine::low_level::tally::{CoverageAssertion, Tally, Topic};
use strum::{IntoStaticStr, VariantArray};

use crate::{
    exemptions,
    scenario::{Action, World, edge_cases::MessageKind},
};

/// The event of a run whose latencies were checked, because its cluster was healthy.
pub(crate) const HEALTHY_LATENCY_EVENT: &str = "no request of a healthy cluster waited for a timer";

/// The ways in which a full server stops and starts.
#[derive(Clone, Copy, Debug, VariantArray, IntoStaticStr)]
pub(crate) enum Lifecycle {
    #[strum(serialize = "under load: a power failure")]
    PowerFailure,
    #[strum(serialize = "under load: an exit after SIGTERM")]
    Drained,
    #[strum(serialize = "a request in flight at SIGTERM")]
    DrainedRequest,
    #[strum(serialize = "under load: an exit after a leave")]
    Left,
    #[strum(serialize = "under load: an exit after a cancelled join")]
    JoinCancelled,
    #[strum(serialize = "under load: a restart")]
    Restart,
    #[strum(serialize = "under load: a join")]
    Join,
    #[strum(serialize = "under load: a start with an empty disk")]
    EmptyDisk,
    #[strum(serialize = "under load: a return as a new member")]
    NewIdentity,
}

/// The rules that monitors check on a client's operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum Rule {
    /// A reply has a quorum of responses to its own round.
    QuorumRound,
    /// A version that a quorum operation returns is durable on a majority.
    DurableReply,
    /// A node whose clock is behind its journal acknowledges no write.
    ClockBehindJournal,
    /// A write from before a pause does not take effect after it.
    NoDelayedWrite,
    /// A write gets its expiry time, and a read respects it.
    Expiry,
}

/// The kinds of operation, each of which a rule must be checked on separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum OperationKind {
    Put,
    ExpiringPut,
    Delete,
    Get,
    Scan,
    Conditional,
}

impl OperationKind {
    pub(crate) fn of(action: &Action) -> Self {
        match action {
            Action::Put(..) => Self::Put,
            Action::PutFor(..) => Self::ExpiringPut,
            Action::Delete(..) => Self::Delete,
            Action::Get(..) => Self::Get,
            Action::List(_) => Self::Scan,
            Action::Conditional(..) => Self::Conditional,
        }
    }

    pub(crate) fn of_request(request: &Request) -> Self {
        match request {
            Request::Get { .. } => Self::Get,
            Request::Put { value: None, .. } => Self::Delete,
            Request::Put { value: Some(value), .. } if value.deadline().is_some() => {
                Self::ExpiringPut
            }
            Request::Put { .. } | Request::Restore { .. } => Self::Put,
        }
    }
}

thread_local! {
    /// A bit for each rule and kind of operation that this thread's run has checked.
    static CHECKED: Cell<u64> = const { Cell::new(0) };
}

impl Rule {
    /// Returns whether the rule's monitor must check a kind of operation. A new rule or kind does not compile until it is here.
    fn applies_to(self, kind: OperationKind) -> bool {
        use OperationKind::{Conditional, Delete, ExpiringPut, Get, Put, Scan};
        match self {
            Self::QuorumRound => match kind {
                Put | ExpiringPut | Delete | Get | Scan => true,
                // The monitors of the registers check these rounds.
                Conditional => false,
            },
            Self::DurableReply => match kind {
                Put | ExpiringPut | Delete | Get | Conditional => true,
                // A scan returns no version.
                Scan => false,
            },
            Self::ClockBehindJournal | Self::NoDelayedWrite => match kind {
                Put | ExpiringPut | Delete | Conditional => true,
                Get | Scan => false,
            },
            Self::Expiry => match kind {
                ExpiringPut | Get => true,
                // P18 checks which keys a scan returns. The model of the sessions checks the expiry times of
                // conditional commands.
                Put | Delete | Scan | Conditional => false,
            },
        }
    }

    /// Records that the rule's monitor has checked an operation.
    pub(crate) fn checked(self, kind: OperationKind) {
        CHECKED.set(CHECKED.get() | self.bit(kind));
    }

    /// Returns the bit of this rule and a kind in [`CHECKED`], which has one row of kinds for each rule.
    fn bit(self, kind: OperationKind) -> u64 {
        1 << (self as usize * OperationKind::VARIANTS.len() + kind as usize)
    }

    /// Returns the name of the event that this rule was checked on a kind of operation.
    fn event(self, kind: OperationKind) -> String {
        format!("monitor {self:?} on {kind:?}")
    }

    /// Iterates over the rules, each with every kind of operation to which it applies.
    fn pairs() -> impl Iterator<Item = (Self, OperationKind)> {
        let mut pairs = Vec::new();
        for &rule in Self::VARIANTS {
            for &kind in OperationKind::VARIANTS {
                if rule.applies_to(kind) {
                    pairs.push((rule, kind));
                }
            }
        }
        pairs.into_iter()
    }
}

/// The event of a run in which a write settles one that has timed out, after the clocks were corrected.
pub(crate) const SETTLED_WITH_LEAD_EVENT: &str = "clocks: a write settled a timeout";

/// The event of a run in which a member accepts a write, although its records and registers together exceed its limit.
pub(crate) const RENEWED_EVENT: &str = "memory: registers gave way to a write";

/// The coverage assertions for runs with wrong and corrected clocks.
const CLOCK_EVENTS: [&str; 8] = [
    "clocks: a shard gained a lead",
    "clocks: early expiry was compared",
    "clocks: a restart kept the lead",
    "clocks: a join waited for a correct clock",
    "clocks: the median was no majority",
    "clocks: the winner of a tie rejected a TTL",
    "clocks: a read rejected an expiry in doubt",
    SETTLED_WITH_LEAD_EVENT,
];

/// Returns the event of a run in which a fault outlasts every timeout.
pub(crate) fn longest_outage_event(world: World) -> &'static str {
    match world {
        World::Node => "a fault outlasted the timeouts of a node",
        World::Full => "a fault outlasted the timeouts of a full server",
    }
}

/// Takes the probes that this thread's nodes have reached, and the rules and exemptions that its checks have applied.
pub(crate) fn take_reached() -> Tally {
    let mut tally = Tally::default();
    for probe in kv::knobs::take_reached() {
        tally.add(Topic::Event, probe);
    }

    exemptions::drain_into(&mut tally);

    let checked = CHECKED.take();
    for (rule, kind) in Rule::pairs() {
        if checked & rule.bit(kind) != 0 {
            tally.add(Topic::Event, rule.event(kind));
        }
    }
    tally
}

/// Returns the coverage assertions of all lists.
pub fn gates() -> Vec<CoverageAssertion> {
    let mut events = bounds();
    events.extend(timeouts());
    events.extend(Rule::pairs().map(|(rule, kind)| rule.event(kind)));

    // A replica rejects a write below its GC horizon in one run of two hundred, too seldom to require its loss.
    let kinds = MessageKind::VARIANTS.iter().filter(|kind| **kind != MessageKind::TooLate);
    events.extend(kinds.map(|kind| kind.loss_event()));

    events.extend(Lifecycle::VARIANTS.iter().map(|event| <&str>::from(event).to_owned()));
    events.extend([World::Node, World::Full].map(|world| longest_outage_event(world).to_owned()));

    events.push(HEALTHY_LATENCY_EVENT.into());
    events.push("registers: results were released early".into());
    events.push("batches: a write followed its version query".into());
    events.push(RENEWED_EVENT.into());
    events.extend(CLOCK_EVENTS.map(String::from));

    let counters = timeout_counters().map(|name| CoverageAssertion::new(Topic::Note, name));
    let events = events.into_iter().map(|name| CoverageAssertion::new(Topic::Event, name));
    counters.chain(events).collect()
}

/// Returns the lines of a list as their words, without the comments.
fn lines_of(list: &'static str) -> impl Iterator<Item = Vec<&'static str>> {
    list.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect())
}

/// Returns the probes of the bounds that the mix must come near, from the lines `FILE NAMES reached`.
fn bounds() -> Vec<String> {
    let mut probes = Vec::new();
    for line in lines_of(include_str!("scenario/bounds.txt")) {
        if let [_file, names, "reached"] = line[..] {
            probes.extend(names.split(',').map(|name| format!("bound {name}")));
        }
    }
    probes
}

/// Iterates over the store's own counters that stand for a timeout.
fn timeout_counters() -> impl Iterator<Item = &'static str> {
    lines_of(include_str!("scenario/timeouts.txt")).filter_map(|line| match line[..] {
        [_file, _names, "counted", counter] => Some(counter),
        _ => None,
    })
}

/// Returns the probes of the timeouts that must fire, from the lines `FILE NAMES fires [in FILES]`. A probe is named
/// after the module in which it fires.
fn timeouts() -> Vec<String> {
    let mut probes = Vec::new();
    for line in lines_of(include_str!("scenario/timeouts.txt")) {
        let (names, files) = match &line[..] {
            [file, names, "fires"] => (names, std::slice::from_ref(file)),
            [_, names, "fires", "in", files @ ..] => (names, files),
            _ => continue,
        };

        for file in files {
            let module = file.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
            probes.extend(names.split(',').map(|name| format!("timeout {name} in kv::{module}")));
        }
    }
    probes
}
