//! The items of one pair in a run, and the requests for them.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use super::{
    api::{Item, Pair, TOO_MANY_REQUESTS, TRIED_ITEMS, describe, id_in, is_acknowledgment},
    client::NoReply,
    endpoint::Template,
    requests::WebResponse,
    values::{unplanned_value, values_in},
    visit::{Outcome, Visit},
};
use crate::protocol::{Decoded, http_reply::Reply};

const SKIPPED: Outcome = Decoded::Ok(WebResponse::Skipped);

/// The number of places by which concurrent creates may take effect out of the order of their values.
const REORDERING: usize = 8;

/// The limits of a service that a run may have reached, because it has asked for more than the exploration has.
#[derive(Clone, Copy)]
struct PossibleLimits {
    quota: bool,
    rate: bool,
    /// Whether a new item may be beyond those that the service shows.
    page: bool,
}

pub(super) struct Stock {
    pair: Pair,
    /// The items whose creates were acknowledged, by their values.
    items: RefCell<BTreeMap<u64, Item>>,
    /// Those for which a delete has been sent. A second one could hit an item that has got the same id since.
    doomed: RefCell<BTreeSet<u64>>,
    /// The number of creates that may have taken effect.
    creates: Cell<usize>,
    /// The number of those that the service has refused with a status of 4xx, and that use up no quota.
    refusals: Cell<usize>,
    /// The id of the item to which all belong. They share one, so that concurrent creates meet.
    parent: RefCell<Option<String>>,
    unplanned: Cell<u64>,
    /// Those at the first attempt at the final write. Its retries must not excuse it.
    final_limits: OnceCell<PossibleLimits>,
    has_final_write: Cell<bool>,
}

fn without_reply(cause: NoReply) -> Outcome {
    match cause {
        NoReply::Unsent(reason) => Decoded::Failed(reason),
        cause => Decoded::Unknown(cause.to_string()),
    }
}

impl Stock {
    pub(super) fn new(pair: Pair) -> Self {
        Self {
            pair,
            items: RefCell::default(),
            doomed: RefCell::default(),
            creates: Cell::new(0),
            refusals: Cell::new(0),
            parent: RefCell::default(),
            unplanned: Cell::new(0),
            final_limits: OnceCell::new(),
            has_final_write: Cell::new(false),
        }
    }

    fn item(&self, value: u64) -> Item {
        Item { value, id: None, parent: self.parent.borrow().clone() }
    }

    fn next_unplanned_value(&self) -> u64 {
        unplanned_value(self.unplanned.replace(self.unplanned.get() + 1))
    }

    async fn create_parent(&self, visit: &Visit<'_>) -> Result<(), NoReply> {
        let resource = &self.pair.resource;
        let Some((request, source)) = resource.parent.as_ref().zip(resource.parent_id.as_ref())
        else {
            return Ok(());
        };
        if self.parent.borrow().is_some() {
            return Ok(());
        }

        let failure = |cause: String| NoReply::Unsent(format!("{request} fails: {cause}"));
        let arguments = self.item(self.next_unplanned_value()).arguments();
        let reply =
            visit.send(request, &arguments).await.map_err(|cause| failure(cause.to_string()))?;
        let id = id_in(&reply, source).filter(|_| is_acknowledgment(&reply));
        self.parent.borrow_mut().get_or_insert(id.ok_or_else(|| failure(describe(&reply)))?);
        Ok(())
    }

    async fn send_create(&self, value: u64, visit: &Visit<'_>) -> Result<Reply, NoReply> {
        self.creates.update(|count| count + 1);
        let reply = match self.create_parent(visit).await {
            Ok(()) => visit.send(&self.pair.resource.create, &self.item(value).arguments()).await,
            Err(cause) => Err(cause),
        };
        match &reply {
            Err(NoReply::Unsent(_)) => self.creates.update(|count| count - 1),
            Ok(Reply { status: 400..=499, .. }) => self.refusals.update(|count| count + 1),
            _ => {}
        }
        reply
    }

    /// Returns the item that a reply has created. The error describes any other reply.
    async fn created_item(
        &self,
        value: u64,
        reply: &Reply,
        needs_read: bool,
        visit: &Visit<'_>,
    ) -> Result<Item, String> {
        if !is_acknowledgment(reply) {
            return Err(describe(reply));
        }

        // Some services report an error with the status of a success.
        let source = self.pair.resource.id.as_ref();
        let id = source.and_then(|source| id_in(reply, source));
        if id.is_none() && source.is_some() {
            return Err(format!("a reply without an id: {}", describe(reply)));
        }

        let item = Item { id, ..self.item(value) };
        if needs_read {
            let read = visit.send(&self.read_request(), &item.arguments()).await;
            if !read.is_ok_and(|read| self.pair.shows(&read, value) == Some(true)) {
                return Err(format!("{}, but no read has confirmed it", reply.status));
            }
        }
        Ok(item)
    }

    pub(super) async fn create(&self, value: u64, visit: &Visit<'_>) -> Outcome {
        if self.pair.capacity.is_some_and(|capacity| self.creates.get() >= capacity) {
            return SKIPPED;
        }
        let reply = match self.send_create(value, visit).await {
            Ok(reply) => reply,
            Err(cause) => return without_reply(cause),
        };

        match self.created_item(value, &reply, self.pair.resource.confirmed_by_read, visit).await {
            Ok(item) => {
                let id = item.id.clone();
                self.items.borrow_mut().insert(value, item);
                Decoded::Ok(WebResponse::Created { status: reply.status, id })
            }
            Err(cause) => Decoded::Unknown(cause),
        }
    }

    fn possible_limits(&self, visit: &Visit<'_>) -> PossibleLimits {
        let stored = self.creates.get() - self.refusals.get();
        PossibleLimits {
            quota: stored >= self.pair.accepted_creates,
            rate: visit.user.requests() >= self.pair.accepted_creates,
            page: self.pair.capacity.is_some_and(|capacity| stored >= capacity),
        }
    }

    /// Creates an item as the exploration has. Whatever its status, a refusal counts unless a limit of the service may explain it.
    pub(super) async fn write_finally(&self, visit: &Visit<'_>) -> Outcome {
        let limits = *self.final_limits.get_or_init(|| self.possible_limits(visit));
        let is_full = self.pair.accepted_creates < TRIED_ITEMS && (limits.quota || limits.page);
        if self.has_final_write.get() || is_full {
            return SKIPPED;
        }

        let value = self.next_unplanned_value();
        let reply = match self.send_create(value, visit).await {
            Ok(reply) => reply,
            Err(cause) => return without_reply(cause),
        };

        let is_excused =
            limits.quota && reply.status < 500 || limits.rate && reply.status == TOO_MANY_REQUESTS;
        let needs_read = self.pair.resource.confirmed_by_read && !limits.page;
        if !is_excused && let Err(cause) = self.created_item(value, &reply, needs_read, visit).await
        {
            return Decoded::Unknown(cause);
        }
        self.has_final_write.set(true);
        Decoded::Ok(WebResponse::Status(reply.status))
    }

    fn read_request(&self) -> Template {
        Template::new("GET", &self.pair.resource.read)
    }

    /// Returns the oldest items, if final writes beyond the capacity may have pushed them out of view.
    fn displaced(&self) -> Vec<u64> {
        let excess = self.creates.get().saturating_sub(self.pair.capacity.unwrap_or(usize::MAX));
        let count = if excess > 0 { excess + REORDERING } else { 0 };
        let doomed = self.doomed.borrow();
        let items = self.items.borrow();
        items.keys().copied().filter(|value| !doomed.contains(value)).take(count).collect()
    }

    pub(super) async fn list(&self, visit: &Visit<'_>) -> Outcome {
        if self.pair.resource.parent.is_some() && self.parent.borrow().is_none() {
            return SKIPPED;
        }
        visit
            .read(&self.read_request(), &self.item(0).arguments(), |reply| {
                self.pair.shows(reply, 0)?;
                Some(WebResponse::Items(
                    values_in(reply).into_iter().chain(self.displaced()).collect(),
                ))
            })
            .await
    }

    pub(super) async fn read(&self, value: u64, visit: &Visit<'_>) -> Outcome {
        let item = self.items.borrow().get(&value).cloned();
        let Some(item) = item.filter(|_| !self.displaced().contains(&value)) else {
            return SKIPPED;
        };
        visit
            .read(&self.read_request(), &item.arguments(), |reply| {
                let is_present = self.pair.shows(reply, value)?;
                Some(WebResponse::Item { status: reply.status, is_present })
            })
            .await
    }

    pub(super) async fn delete(&self, value: u64, visit: &Visit<'_>) -> Outcome {
        let item = self.items.borrow().get(&value).cloned();
        let Some((item, path)) = item.zip(self.pair.resource.delete.as_ref()) else {
            return SKIPPED;
        };
        if !self.doomed.borrow_mut().insert(value) {
            return SKIPPED;
        }

        // Even after 404 the outcome is unknown: a proxy may have sent it twice.
        match visit.send(&Template::new("DELETE", path), &item.arguments()).await {
            Ok(reply) if is_acknowledgment(&reply) => {
                Decoded::Ok(WebResponse::Status(reply.status))
            }
            Ok(reply) => Decoded::Unknown(describe(&reply)),
            Err(cause) => without_reply(cause),
        }
    }
}
