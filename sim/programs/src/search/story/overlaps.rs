//! The requests of others that a server handles between the last two of a failing operation.
//!
//! An operation that reads in two steps can see half of another's write. No fault is needed for that, so the order of these
//! messages is the only evidence.

use std::collections::BTreeSet;

use sim_engine::{
    story::timeline::item::{Item, Kind, Source, State, during, is_further_segment},
    util::sort,
};

/// The number of messages before an operation's last one in which rivals are sought. Each costs a search for its reply.
const MAX_CANDIDATES: usize = 200;
/// The number of rivals that are shown. Each takes up to four lines.
const MAX_RIVALS: usize = 2;

/// The indices of a request and of its reply. The run may end before that of a rival arrives.
#[derive(Clone, Copy)]
struct Exchange {
    request: usize,
    reply: Option<usize>,
}

/// The last two exchanges of the operation that reveals a violation, and those of others that overlap them.
pub(super) struct Overlap<'a> {
    operation: usize,
    first: Exchange,
    second: Exchange,
    /// The reply to the second.
    answer: usize,
    rivals: Vec<Exchange>,
    /// A word that all their requests have, and no message before the operation. It names something that the operation has
    /// created, and that nothing earlier can have damaged.
    pub(super) subject: Option<&'a str>,
}

impl<'a> Overlap<'a> {
    pub(super) fn find(items: &'a [Item]) -> Option<Self> {
        let marked = (0..items.len()).filter(|index| items[*index].is_marked_operation());
        let operation = marked.clone().max_by_key(|index| items[*index].last_point().order)?;
        let span = during(items, operation);

        let exchanges = span.clone().rev().filter(|index| is_request(items, *index));
        let exchanges = exchanges.take(MAX_CANDIDATES).map(|request| {
            let is_reply = |index: &usize| items[*index].replies_to(&items[request]);
            Exchange { request, reply: (request..span.end).find(is_reply) }
        });
        let (own, mut rivals): (Vec<Exchange>, Vec<Exchange>) = exchanges
            .partition(|exchange| items[exchange.request].actor() == items[operation].actor());

        let second = *own.first()?;
        let answer = second.reply?;
        let server = &items[second.request].lanes[1];
        let is_to_server = |exchange: &Exchange| items[exchange.request].lanes[1] == *server;
        let first = own[1..].iter().copied().find(is_to_server)?;

        // A server handles a request at some time between its arrival and its reply.
        let arrival = |exchange: &Exchange| items[exchange.request].last_point().order;
        rivals.retain(|rival| {
            is_to_server(rival)
                && rival.reply.is_none_or(|reply| items[reply].start.order > arrival(&first))
                && arrival(rival) < items[answer].start.order
        });

        // The rarest word that a rival shares with both requests is the likeliest to be their key.
        let names = |exchange: &Exchange, word: &str| items[exchange.request].has_word(word);
        let own_words: BTreeSet<&str> = sort::set(items[second.request].words());
        let shared = own_words
            .into_iter()
            .filter(|word| names(&first, word) && rivals.iter().any(|rival| names(rival, word)));
        let key = shared.min_by_key(|word| mentions(items, word))?;
        rivals.retain(|rival| names(rival, key));
        rivals.truncate(MAX_RIVALS);

        let is_new = marked.count() == 1 && mentions(&items[..operation], key) == 0;
        Some(Self { operation, first, second, answer, rivals, subject: is_new.then_some(key) })
    }

    /// Iterates over the indices of its messages.
    pub(super) fn messages(&self) -> impl Iterator<Item = usize> {
        let exchanges = [&self.first, &self.second].into_iter().chain(&self.rivals);
        exchanges.flat_map(|exchange| [exchange.request].into_iter().chain(exchange.reply))
    }

    /// Iterates over the indices of the server's file operations between the two exchanges.
    pub(super) fn file_operations(&self, items: &[Item]) -> impl Iterator<Item = usize> {
        let server = items[self.answer].actor();
        (self.first.request..self.answer).filter(move |index| {
            items[*index].source == Source::File && items[*index].actor() == server
        })
    }

    /// Returns the line that states it, if it has a subject.
    pub(super) fn finding(&self, items: &[Item]) -> Option<Item> {
        let subject = self.subject?;
        let reply = &items[self.answer];
        let server = &reply.lanes[0];
        let client = &reply.lanes[1];
        let rival = items[self.rivals[0].request].actor()?;
        let mut text = format!(
            "{server} handles a request of {rival} during the last two of {client}, and all name {subject}"
        );

        let operation = &items[self.operation];
        let mut faults = items.iter().filter(|item| item.kind == Kind::Fault).peekable();
        let has_ended =
            |fault: &Item| fault.end.as_ref().is_some_and(|end| end.at < operation.start.at);
        if faults.peek().is_some() && faults.all(has_ended) {
            text += ". The faults end before this operation, and may only shift its timing";
        }
        Some(Item::finding("overlap", reply, text))
    }
}

fn is_request(items: &[Item], index: usize) -> bool {
    let message = &items[index];
    message.is_request()
        && message.is_readable()
        && message.state == State::Ok
        && !is_further_segment(items, index)
}

fn mentions(items: &[Item], word: &str) -> usize {
    items.iter().filter(|item| item.is_readable() && item.has_word(word)).count()
}
