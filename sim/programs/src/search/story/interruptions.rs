//! The operations that faults have hit, and the exchanges in which they have hit them.
//!
//! A check that fails after the faults marks no operation. Its cause is most likely in the code that has handled an interrupted one,
//! which may have run minutes earlier.

use std::collections::BTreeMap;

use sim_engine::{
    story::timeline::item::{Item, Kind, Source, State, during},
    util::text::count,
};

/// The number of the latest interruptions that are shown. Each takes up to ten lines.
const MAX_INTERRUPTIONS: usize = 2;
/// The number of a fault's first victims among which an interrupted exchange is sought. Later ones tend to queue behind those.
const MAX_VICTIMS: usize = 16;
/// The least time after a request at which its node reacts to the missing reply, in microseconds. Anything earlier is the work of
/// concurrent requests.
const MIN_REACTION_US: u64 = 20_000;
/// The number of requests that are shown of a connection that a reaction opens. The first may only negotiate.
const OPENING_REQUESTS: usize = 2;

/// An operation that has not succeeded during a fault. Its numbers are indices of items.
pub(super) struct Interruption {
    fault: usize,
    operation: usize,
    /// The request of its node that has waited in vain.
    request: Option<usize>,
    /// The fate of that request and its connection, and the node's reaction.
    sequel: Vec<usize>,
}

impl Interruption {
    pub(super) fn items(&self) -> impl Iterator<Item = usize> {
        [self.operation].into_iter().chain(self.request).chain(self.sequel.iter().copied())
    }
}

/// The messages of a run, by connection.
struct Connections<'a> {
    items: &'a [Item],
    messages: BTreeMap<u64, Vec<usize>>,
}

/// Returns the interruptions of a failure without marked operations, the latest first.
pub(super) fn interruptions(items: &[Item]) -> Vec<Interruption> {
    if items.iter().any(Item::is_marked_operation) {
        return Vec::new();
    }

    let connections = Connections::of(items);
    let failed: Vec<usize> = (0..items.len())
        .filter(|index| items[*index].kind == Kind::Operation && items[*index].state != State::Ok)
        .collect();
    let is_fault = |index: &usize| {
        items[*index].kind == Kind::Fault || items[*index].source == Source::ListedStall
    };

    let mut found = Vec::<Interruption>::new();
    for fault in (0..items.len()).rev().filter(is_fault) {
        let victims = failed.iter().copied().filter(|index| hits(&items[fault], &items[*index]));
        let Some(interruption) = connections.interruption(fault, victims.take(MAX_VICTIMS)) else {
            continue;
        };

        if found.iter().all(|other| other.operation != interruption.operation) {
            found.push(interruption);
        }
        if found.len() == MAX_INTERRUPTIONS {
            break;
        }
    }
    found
}

/// Numbers the connections of the interruptions in their messages, and returns a line for each pair of nodes that is left with more
/// or fewer.
pub(super) fn explain(items: &mut [Item]) -> Vec<Item> {
    let interruptions = interruptions(items);
    let connections = Connections::of(items);

    // The earliest interruption of a pair has the count that no fault has changed.
    let mut findings = BTreeMap::new();
    let mut numbers = BTreeMap::new();
    for interruption in &interruptions {
        let Some(request) = interruption.request.map(|index| &items[index]) else { continue };
        findings.insert(request.lanes.clone(), connections.balance(request, interruption.fault));
        numbers.extend(
            interruption.items().filter_map(|index| Some((index, connections.number(index)?))),
        );
    }

    for (index, number) in numbers {
        if let Some(end) = &mut items[index].end {
            end.text = end.text.replacen("  ", &format!("  [connection {number}] "), 1);
        }
    }
    findings.into_values().flatten().collect()
}

/// Returns whether an operation is in flight during a fault. The item of a stall has no end, so only its start counts.
fn hits(fault: &Item, operation: &Item) -> bool {
    let is_lasting = fault.kind == Kind::Fault && fault.end.is_none();
    (is_lasting || operation.start.at <= fault.last_point().at)
        && operation.end.as_ref().is_none_or(|end| end.at >= fault.start.at)
}

impl<'a> Connections<'a> {
    fn of(items: &'a [Item]) -> Self {
        let mut messages = BTreeMap::<u64, Vec<usize>>::new();
        for (index, item) in items.iter().enumerate() {
            if let Some(connection) = item.stream() {
                messages.entry(connection).or_default().push(index);
            }
        }
        Self { items, messages }
    }

    /// Iterates over the messages that follow one on its connection.
    fn after(&self, message: usize) -> impl Iterator<Item = usize> {
        let all = self.items[message].stream().map_or(&[][..], |stream| &self.messages[&stream]);
        all[all.partition_point(|index| *index <= message)..].iter().copied()
    }

    /// Returns the position of a message's connection among those of its two nodes, from 1.
    fn number(&self, message: usize) -> Option<usize> {
        let first = self.messages[&self.items[message].stream()?][0];
        Some(self.between(&self.items[message]).filter(|other| other[0] <= first).count())
    }

    /// Iterates over the connections between the two nodes of a message.
    fn between(&self, message: &Item) -> impl Iterator<Item = &[usize]> {
        let all = self.messages.values().map(Vec::as_slice);
        all.filter(|messages| self.items[messages[0]].pair() == message.pair())
    }

    /// Describes the first victim of a fault that has an interrupted exchange, or else the first.
    fn interruption(
        &self,
        fault: usize,
        mut victims: impl Iterator<Item = usize> + Clone,
    ) -> Option<Interruption> {
        let with_request = victims.clone().find_map(|operation| {
            let mut requests = during(self.items, operation);
            let request = requests.find(|index| self.is_interrupted(*index, operation))?;
            let sequel = [self.fate(request), self.reaction(request, operation)].concat();
            Some(Interruption { fault, operation, request: Some(request), sequel })
        });

        let alone = |operation| Interruption { fault, operation, request: None, sequel: vec![] };
        with_request.or_else(|| victims.next().map(alone))
    }

    fn delivered_reply(&self, request: usize) -> Option<usize> {
        self.after(request).find(|index| {
            let message = &self.items[*index];
            message.replies_to(&self.items[request]) && message.state == State::Ok
        })
    }

    /// Returns whether an item is a request of an operation's node that gets no reply, or waits for most of the operation's time.
    fn is_interrupted(&self, index: usize, operation: usize) -> bool {
        let request = &self.items[index];
        let operation = &self.items[operation];
        let duration_us = operation.last_point().at - operation.start.at;
        let is_late = |reply: usize| {
            2 * (self.items[reply].last_point().at - request.start.at) >= duration_us
        };

        request.is_request()
            && request.actor() == operation.actor()
            && self.delivered_reply(index).is_none_or(is_late)
    }

    /// Returns the first reply to a request, the first that arrives, and the next use or the end of the connection.
    fn fate(&self, request: usize) -> Vec<usize> {
        let items = self.items;
        let first = self.after(request).find(|index| items[*index].replies_to(&items[request]));
        let delivered = self.delivered_reply(request);

        let mut later = self.after(delivered.unwrap_or(request));
        let next = later.find(|index| items[*index].actor() == items[request].actor());
        let close = next.and_then(|next| self.after(next).next());
        let close = close.filter(|index| items[*index].is_control());
        [first, delivered, next, close].into_iter().flatten().collect()
    }

    /// Returns the first log line or new connection of a node that waits for a reply, with the first requests on that.
    fn reaction(&self, request: usize, operation: usize) -> Vec<usize> {
        let items = self.items;
        let is_reaction = |index: &usize| {
            let item = &items[*index];
            let opens = item.stream().is_some_and(|stream| self.messages[&stream][0] == *index);
            item.actor() == items[request].actor()
                && item.start.at >= items[request].start.at + MIN_REACTION_US
                && (opens || item.source == Source::Log)
        };
        let Some(first) = during(items, operation).find(is_reaction) else { return Vec::new() };

        let requests = self.after(first).filter(|index| items[*index].is_request());
        [first].into_iter().chain(requests.take(OPENING_REQUESTS)).collect()
    }

    /// Returns the number of connections between the nodes of a message that have carried data, and are open before an item.
    fn open_before(&self, message: &Item, end: usize) -> usize {
        // A crash, and a reset of all connections, end them without a message.
        let ends_all = |item: &Item| {
            let is_down = item.kind == Kind::Down && message.lanes.contains(&item.lanes[0]);
            is_down || item.source == Source::Reset && item.pair() == message.pair()
        };
        let since = self.items[..end].iter().rposition(ends_all).unwrap_or(0);

        let is_open = |messages: &&[usize]| {
            let earlier = &messages[..messages.partition_point(|index| *index < end)];
            let controls = earlier.iter().map(|index| self.items[*index].is_control());
            let mut after_handshake = controls.skip_while(|is_control| *is_control).peekable();
            messages[0] >= since
                && after_handshake.peek().is_some()
                && !after_handshake.any(|is_control| is_control)
        };
        self.between(message).filter(is_open).count()
    }

    /// Returns a line that compares the connections of a request's nodes before a fault and at the end, if their number differs.
    fn balance(&self, request: &Item, fault: usize) -> Option<Item> {
        let before = self.open_before(request, fault);
        let after = self.open_before(request, self.items.len());
        if before == after || before == 0 {
            return None;
        }

        let (one, other) = request.pair()?;
        let last = self.items.iter().rfind(|item| item.pair() == request.pair())?;
        let text = format!(
            "{one} and {other} end with {}, and had {before} before the fault",
            count(after, "open connection")
        );
        Some(Item::finding("balance", last, text))
    }
}
