//! The trial of a resource: does a read return what a create has acknowledged, and does a delete remove it?
//!
//! Each step rules out a service that the checker would wrongly accuse: one that keeps only the latest items, that shows an item
//! once, that pages its list, or that only marks an item as deleted.

use std::time::Duration;

use harness::low_level::{sort, text::excerpt};
use serde_json::Value;

use super::explorer::Explorer;
use crate::{
    protocol::http_reply::Reply,
    web::{
        api::{Item, LOCATION, Pair, TRIED_ITEMS, describe, id_in, is_acknowledgment},
        endpoint::{Resource, Template, has_placeholder},
        openapi::{Candidate, Suggestions},
        values::{
            values_in, {self},
        },
    },
};

/// The waits between the reads of a new item, which a worker may still have to store. They add up to half a run's limit.
const LAG_STEPS_MS: [u64; 7] = [250, 750, 1_000, 3_000, 5_000, 10_000, 10_000];
/// A guess gets only the first of those, because most guesses are wrong.
const LAG_STEPS_OF_A_GUESS: usize = 4;

/// A resource that keeps fewer items is not worth a share of the load.
const MIN_ITEMS: usize = 5;

/// The time for which an item must stay, so that one that soon expires is not taken for lost.
const MIN_LIFETIME: Duration = Duration::from_secs(10);

const ACCEPTED: u16 = 202;
/// The endings of the names of fields that may be an id, the likeliest first.
const ID_NAMES: [&str; 7] = ["id", "key", "code", "slug", "url", "link", "name"];
const MAX_ID_SOURCES: usize = 3;

/// A pair that has worked, with an item that must stay readable.
pub(super) struct Witness {
    pair: Pair,
    item: Item,
}

/// Returns the places of a reply that may have the id of the new item.
fn id_sources(reply: &Reply) -> Vec<String> {
    let json: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let children = |parent: &str| {
        let fields = json.pointer(parent).and_then(Value::as_object).into_iter().flatten();
        let escaped = fields.map(|(name, _)| name.replace('~', "~0").replace('/', "~1"));
        Vec::from_iter(escaped.map(|name| format!("{parent}/{name}")))
    };
    let top = children("");
    let nested = top.iter().flat_map(|parent| children(parent));

    let rank = |pointer: &String| {
        let name = pointer.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        let kind = ID_NAMES.iter().position(|end| name.ends_with(end))?;
        Some((kind, name.trim_start_matches('_') != ID_NAMES[kind]))
    };
    let mut sources =
        Vec::from_iter(top.iter().cloned().chain(nested).filter(|pointer| rank(pointer).is_some()));
    sort::by_key(&mut sources, rank);

    // The empty pointer is the entire body.
    sources.insert(sources.len().min(1), LOCATION.into());
    sources.push(String::new());
    sources.retain(|source| id_in(reply, source).is_some());
    sources.truncate(MAX_ID_SOURCES);
    sources
}

impl Explorer<'_> {
    /// Returns a new item, which has no id yet, and the reply to its create.
    async fn create(&mut self, request: &Template) -> Result<(Item, Reply), String> {
        self.items += 1;
        let item =
            Item { value: values::value_of(self.items), id: None, parent: self.parent.clone() };
        match self.send(request, &item.arguments()).await {
            Ok(reply) if is_acknowledgment(&reply) => Ok((item, reply)),
            Ok(reply) => Err(format!("it has {}", describe(&reply))),
            Err(cause) => Err(cause.to_string()),
        }
    }

    async fn create_item(&mut self, resource: &Resource) -> Result<Item, String> {
        let (item, reply) = self.create(&resource.create).await?;
        Ok(Item { id: resource.id.as_ref().and_then(|source| id_in(&reply, source)), ..item })
    }

    /// Creates the parent of the next items, if they need one. Returns the place of its id.
    async fn create_parent(&mut self, resource: &Resource) -> Result<Option<String>, String> {
        let Some(request) = &resource.parent else { return Ok(None) };
        let (_, reply) =
            self.create(request).await.map_err(|cause| format!("{request}: {cause}"))?;

        let source = resource.parent_id.clone().or_else(|| id_sources(&reply).into_iter().next());
        self.parent = source.as_ref().and_then(|source| id_in(&reply, source));
        if self.parent.is_none() {
            return Err(format!(
                "the reply to {request} has no id (`parent_id`): {}",
                describe(&reply)
            ));
        }
        Ok(source)
    }

    async fn request(&self, method: &str, path: &str, item: &Item) -> Result<Reply, String> {
        let reply = self.send_once(&Template::new(method, path), &item.arguments()).await;
        reply.map_err(|cause| cause.to_string())
    }

    /// Reads an item until it `must_exist` or not, and returns whether that has needed a wait.
    async fn await_item(
        &self,
        pair: &Pair,
        item: &Item,
        must_exist: bool,
        steps_ms: &[u64],
    ) -> Result<bool, String> {
        let path = &pair.resource.read;
        let mut waits = steps_ms.iter();
        loop {
            let reply = self.request("GET", path, item).await?;
            if pair.shows(&reply, item.value) == Some(must_exist) {
                return Ok(waits.len() < steps_ms.len());
            }

            let verb = if must_exist { "does not return" } else { "still returns" };
            let failure = || format!("GET {path} {verb} the item, and has {}", describe(&reply));
            self.client.sleep(Duration::from_millis(*waits.next().ok_or_else(failure)?)).await;
        }
    }

    /// Returns whether a read shows that an item like this one, but which was never created, does not exist.
    async fn misses_other_item(&self, pair: &Pair, item: &Item) -> bool {
        // The id keeps its form, because a service may refuse another before it looks for the item.
        let unused = |id: &String| match id.parse::<u64>() {
            Ok(number) => number.wrapping_add(values::FIRST).to_string(),
            Err(_) => String::from_iter(
                id.chars().map(|old| if old.is_alphanumeric() { '1' } else { old }),
            ),
        };
        let other = Item { value: values::FIRST, id: item.id.as_ref().map(unused), ..item.clone() };
        self.await_item(pair, &other, false, &[]).await.is_ok()
    }

    /// Finds the place of the id with which the read returns a new item. Also returns whether the service lags.
    async fn find_pair(
        &mut self,
        resource: &Resource,
        steps_ms: &[u64],
    ) -> Result<(Witness, bool), String> {
        let resource =
            &Resource { parent_id: self.create_parent(resource).await?, ..resource.clone() };

        // A cache of the list must be full, or its lag would go unnoticed.
        if resource.is_listed() {
            let none = Item { parent: self.parent.clone(), ..Item::default() };
            self.request("GET", &resource.read, &none).await?;
        }
        let (created, reply) = self.create(&resource.create).await?;

        let mut sources = Vec::from_iter(
            match &resource.id {
                Some(source) => vec![source.clone()],
                None if resource.needs_id() => id_sources(&reply),
                None => Vec::new(),
            }
            .into_iter()
            .map(Some),
        );
        if !has_placeholder(&resource.read, "id") && sources.is_empty() {
            sources.push(None);
        }

        // A status alone is weak evidence, so it counts only for the read of one item, and only if a missing item has another.
        let names_item = !resource.is_listed();
        let mut first_error = None;
        for has_value in [true, false].into_iter().filter(|has_value| *has_value || names_item) {
            for source in &sources {
                let item = Item {
                    id: source.as_ref().and_then(|source| id_in(&reply, source)),
                    ..created.clone()
                };
                let resource = Resource { id: source.clone(), ..resource.clone() };
                let pair = Pair { resource, has_value, capacity: None, accepted_creates: 0 };
                let steps_ms = if first_error.is_none() { steps_ms } else { &[] };

                match self.await_item(&pair, &item, true, steps_ms).await {
                    Ok(_) if !has_value && !self.misses_other_item(&pair, &item).await => {}
                    Ok(lags) => {
                        return Ok((Witness { pair, item }, lags || reply.status == ACCEPTED));
                    }
                    Err(cause) => _ = first_error.get_or_insert(cause),
                }
            }
        }
        Err(first_error
            .unwrap_or_else(|| format!("its reply has no id (`id`): {}", describe(&reply))))
    }

    /// Checks that a delete removes an item for good. The error is the reason to do without it.
    async fn try_delete(&mut self, pair: &Pair, path: &str, lags: bool) -> Result<(), String> {
        if lags {
            return Err("it could overtake a create, which takes effect later".into());
        }
        if !pair.has_value {
            return Err("a read does not show which item has an id".into());
        }

        let item = self.create_item(&pair.resource).await?;
        self.await_item(pair, &item, true, &LAG_STEPS_MS).await?;
        let reply = self.request("DELETE", path, &item).await?;
        if !is_acknowledgment(&reply) {
            return Err(format!("it has {}", describe(&reply)));
        }
        self.await_item(pair, &item, false, &LAG_STEPS_MS).await.map(drop)
    }

    /// Returns those of some items that the service shows.
    async fn shown(&self, pair: &Pair, mut items: Vec<Item>) -> Result<Vec<Item>, String> {
        if pair.resource.is_listed() {
            let values = values_in(&self.request("GET", &pair.resource.read, &items[0]).await?);
            items.retain(|item| values.contains(&item.value));
            return Ok(items);
        }

        // A limit drops the oldest items, and a slow worker has yet to store the newest.
        let is_shown = async |item| self.await_item(pair, item, true, &[]).await.is_ok();
        if is_shown(&items[0]).await && is_shown(&items[items.len() - 1]).await {
            return Ok(items);
        }
        let mut shown = Vec::new();
        for item in &items {
            if is_shown(item).await {
                shown.push(item.clone());
            }
        }
        Ok(shown)
    }

    /// Creates many items, and limits the pair to as many as the service then shows.
    async fn measure(&mut self, witness: Witness, lags: bool) -> Result<Witness, String> {
        let Witness { pair, item } = witness;
        let mut items = vec![item];
        while items.len() < TRIED_ITEMS {
            // A quota is a limit as a page is.
            let Ok(item) = self.create_item(&pair.resource).await else { break };
            items.push(item);
        }

        let accepted_creates = items.len();

        let steps_ms = if lags { &LAG_STEPS_MS[..] } else { &[] };
        _ = self.await_item(&pair, &items[items.len() - 1], true, steps_ms).await;
        let mut shown = self.shown(&pair, items).await?;
        if shown.len() < MIN_ITEMS {
            return Err(format!("GET {} shows only {} items", pair.resource.read, shown.len()));
        }

        // A list may have a page beyond those items, and a worker may not keep up with more.
        let is_limited = shown.len() < TRIED_ITEMS || pair.resource.is_listed() || lags;
        let capacity = is_limited.then_some(shown.len());
        Ok(Witness {
            pair: Pair { capacity, accepted_creates, ..pair },
            item: shown.swap_remove(shown.len() / 2),
        })
    }

    async fn try_resource(
        &mut self,
        resource: &Resource,
        steps_ms: &[u64],
    ) -> Result<Witness, String> {
        let (mut witness, lags) = self.find_pair(resource, steps_ms).await?;

        if let Some(path) = &resource.delete
            && let Err(cause) = self.try_delete(&witness.pair, path, lags).await
        {
            let what = format!("DELETE {path}, as {cause}");
            if self.listed.contains(&resource.create.to_string()) {
                self.omissions.push(format!("{what}. Fix that, or remove its `delete`"));
            } else {
                self.leave_out(what);
            }
            witness.pair.resource.delete = None;
        }
        if !witness.pair.resource.needs_id() && resource.id.is_none() {
            witness.pair.resource.id = None;
        }

        self.measure(witness, lags).await
    }

    pub(super) async fn try_listed_resource(
        &mut self,
        resource: &Resource,
    ) -> Result<Witness, String> {
        self.begin_trial();
        let tried = self.try_resource(resource, &LAG_STEPS_MS).await;
        tried.map_err(|cause| {
            format!(
                "{} does not work without any fault: {}",
                resource.create,
                self.explained(cause)
            )
        })
    }

    async fn try_candidate(
        &mut self,
        candidate: &Candidate,
        parent: Option<&Resource>,
        may_delete: bool,
    ) -> Result<Witness, String> {
        let mut first_error = None;
        for (read, delete) in &candidate.reads {
            for create in &candidate.creates {
                let delete = delete.clone().filter(|_| may_delete);
                let resource = Resource {
                    create: create.clone(),
                    id: None,
                    read: read.clone(),
                    delete,
                    parent: parent.map(|parent| parent.create.clone()),
                    parent_id: parent.and_then(|parent| parent.id.clone()),
                    confirmed_by_read: candidate.is_form,
                };
                match self.try_resource(&resource, &LAG_STEPS_MS[..LAG_STEPS_OF_A_GUESS]).await {
                    Ok(mut witness) => {
                        if candidate.has_reference {
                            witness.pair.accepted_creates = 0;
                            self.dropped.push(format!(
                                "the final {create}, as it refers to an item that a run may lack"
                            ));
                        }
                        return Ok(witness);
                    }
                    // The last reply decides whether the route is broken, so the cause must be the one that goes with it.
                    Err(cause) if self.is_broken() => first_error = Some(cause),
                    Err(cause) => _ = first_error.get_or_insert(cause),
                }
            }
        }
        Err(first_error.unwrap_or_else(|| "no GET seems to return what it creates".into()))
    }

    /// Returns up to `max` of a document's candidates that work, and records the others.
    pub(super) async fn try_candidates(
        &mut self,
        suggestions: &Suggestions,
        max: usize,
    ) -> Vec<Witness> {
        let candidates = &suggestions.candidates;
        let mut untried = suggestions.untried.clone();
        let mut witnesses = Vec::new();

        for (index, candidate) in candidates.iter().enumerate() {
            let name = candidate.creates[0].to_string();
            if self.listed.contains(&name) {
                continue;
            }

            // The parents of a run must not push other items out of view.
            let parent = candidate.parent.as_ref().map(|path| {
                let mut pairs = witnesses.iter().map(|witness: &Witness| &witness.pair);
                pairs.find(|pair| pair.capacity.is_none() && pair.resource.read == *path)
            });
            if witnesses.len() == max || matches!(parent, Some(None)) {
                untried.push(name);
                continue;
            }

            // A delete may take along the items that refer to its own.
            let is_referrer = |(other, of): (usize, &Candidate)| other != index && of.has_reference;
            let may_delete = !candidates.iter().enumerate().any(is_referrer);
            let parent = parent.flatten().map(|pair| pair.resource.clone());
            self.begin_trial();
            match self.try_candidate(candidate, parent.as_ref(), may_delete).await {
                Ok(witness) => witnesses.push(witness),
                Err(cause) => self.leave_out(format!("{name}, as {cause}")),
            }
        }

        if !untried.is_empty() {
            let names = excerpt(untried.join(", ").as_bytes());
            self.dropped.push(format!("the writes for which no request is derived: {names}"));
        }
        witnesses
    }

    /// Keeps the pairs whose items have outlasted the pages, the other pairs and some time.
    pub(super) async fn confirm_pairs(&mut self, witnesses: Vec<Witness>) -> Result<(), String> {
        if !witnesses.is_empty() {
            self.client.sleep(MIN_LIFETIME).await;
        }
        for Witness { pair, item } in witnesses {
            let name = pair.name();
            self.begin_trial();
            match self.await_item(&pair, &item, true, &[]).await {
                Ok(_) => self.api.pairs.push(pair),
                Err(cause) => {
                    let what = format!("{name}, whose items vanish without any fault: {cause}");
                    if self.listed.contains(&name) {
                        return Err(self.explained(what));
                    }
                    self.leave_out(what);
                }
            }
        }
        Ok(())
    }
}
