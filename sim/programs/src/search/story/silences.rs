//! The pairs of nodes that have stopped talking while a run waits in vain. A hang leaves no other trace.

use std::collections::BTreeMap;

use sim_engine::{
    story::timeline::item::{Item, Kind, Point, Source, State},
    util::{sort, text::length},
};

/// The time for which the final audit must have waited, and two nodes must have been silent, in microseconds.
const MIN_WAIT_US: u64 = 2_000_000;
/// The maximum number of silences in a run. Those that begin last are kept.
const MAX_SILENCES: usize = 2;

/// Adds an item for each silence, after the last message of its nodes. The items are in the order of their starts.
pub(super) fn add_silences(items: &mut Vec<Item>) {
    let start_of = |is_wanted: fn(&Item) -> bool| {
        items.iter().find(|item| is_wanted(item)).map(|item| item.start.at)
    };
    let (Some(load_us), Some(audit_us), Some(end_us)) = (
        start_of(Item::ends_start_up),
        start_of(|item| item.source == Source::Audit),
        start_of(|item| item.kind == Kind::Violation),
    ) else {
        return;
    };
    if end_us < audit_us + MIN_WAIT_US {
        return;
    }

    let is_silent = |exchange: &Exchange| {
        (load_us..=end_us - MIN_WAIT_US).contains(&items[exchange.last].start.at)
            && exchange.last_data.is_some_and(|data| !is_idle(&items[data], items))
    };
    let mut silent: Vec<usize> =
        last_exchanges(items).filter(is_silent).map(|exchange| exchange.last).collect();
    sort::ascending(&mut silent);

    for &last in silent.iter().rev().take(MAX_SILENCES) {
        let silence = silence_after(&items[last], end_us);
        items.insert(last + 1, silence);
    }
}

/// The indices of the last message between two nodes, and of the last with data.
#[derive(Default)]
struct Exchange {
    last: usize,
    last_data: Option<usize>,
}

fn last_exchanges(items: &[Item]) -> impl Iterator<Item = Exchange> {
    let mut exchanges = BTreeMap::<_, Exchange>::new();
    let before_end = items.iter().take_while(|item| item.kind != Kind::Violation);

    for (index, message) in before_end.enumerate().filter(|(_, item)| item.kind == Kind::Message) {
        let exchange = exchanges.entry(message.pair()).or_default();
        exchange.last = index;
        if message.connection().is_some() {
            exchange.last_data = Some(index);
        }
    }
    exchanges.into_values()
}

/// Returns whether the node that has opened a message's connection has merely had nothing more to do: it has answered its last
/// request.
fn is_idle(message: &Item, items: &[Item]) -> bool {
    let is_its_request =
        |item: &&Item| item.kind == Kind::Operation && item.actor() == message.opener();
    let mut later = items
        .iter()
        .filter(is_its_request)
        .filter(|request| request.end.as_ref().is_none_or(|end| end.order > message.start.order));

    let Some(request) = later.next() else {
        // A client program that gets no further request has no reason to talk.
        return items.iter().any(|item| is_its_request(&item));
    };
    request.state == State::Ok
        && request.start.order < message.start.order
        && later.all(|request| request.state == State::Ok)
}

fn silence_after(last: &Item, end_us: u64) -> Item {
    let (one, other) = last.pair().expect("a message has two lanes");
    let duration = length(end_us - last.start.at);
    let text = format!("{one} and {other} exchange nothing in the remaining {duration}");

    Item {
        lanes: vec![one.into(), other.into()],
        start: Point { order: last.start.order, at: last.start.at, text },
        source: Source::Silence,
        ..Item::finding("silence", last, String::new())
    }
}
