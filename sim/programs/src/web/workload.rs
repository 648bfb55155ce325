//! The choice of the requests of a web load.

use std::{any::Any, sync::Arc};

use harness::{
    Random,
    guest::Vocabulary,
    low_level::history::RecordedOperation,
    workload::{Anomaly, OperationOf, Workload},
};
use sim_history::operations::vocabulary::JsonVocabulary;

use super::{
    api::{Api, Pair},
    checker,
    requests::{Collection, WebRequest, WebResponse},
    values::value_of,
};

/// The shares of a load with pairs, in percent. Creates lead, since each is a chance to lose something. Deletes are few, since
/// they destroy that evidence. The rest gets pages.
const CREATES: u32 = 45;
const READS: u32 = 15;
const DELETES: u32 = 8;

/// The number of the latest requests among which a read or a delete finds its item.
const RECENT_REQUESTS: usize = 24;

/// The workload of some endpoints, of which there is at least one.
#[derive(Clone)]
pub(crate) struct WebLoad {
    pub(crate) apis: Arc<[Api]>,
}

fn pick<T: Clone>(choices: &[T], random: &mut Random) -> Option<T> {
    (!choices.is_empty()).then(|| choices[random.random_range(0..choices.len())].clone())
}

impl WebLoad {
    fn pairs(&self) -> impl Iterator<Item = (Collection, &Pair)> {
        self.apis.iter().flat_map(|api| {
            let named = |pair: &Pair| Collection {
                at: api.address.clone(),
                created_by: pair.name(),
                read_at: pair.resource.read.clone(),
            };
            api.pairs.iter().map(move |pair| (named(pair), pair))
        })
    }

    fn pair(&self, collection: &Collection) -> Option<&Pair> {
        self.pairs().find(|(other, _)| other == collection).map(|(_, pair)| pair)
    }

    fn pages(&self) -> impl Iterator<Item = WebRequest> {
        self.apis.iter().flat_map(|api| {
            api.pages.iter().map(|page| WebRequest::Get(api.address.clone(), page.path.clone()))
        })
    }

    /// Returns whether a session can send a request, which may come from a scenario that was saved with another load.
    fn has_route(&self, request: &WebRequest) -> bool {
        let Some(api) = self.apis.iter().find(|api| api.address == *request.address()) else {
            return false;
        };
        match request {
            WebRequest::Connect(_) => true,
            WebRequest::Get(_, path) => api.page(path).is_some(),
            WebRequest::Delete(collection, _) => {
                api.pair(&collection.created_by).is_some_and(|pair| pair.resource.delete.is_some())
            }
            WebRequest::Create(collection, _)
            | WebRequest::Read(collection, _)
            | WebRequest::List(collection)
            | WebRequest::FinalWrite(collection) => api.pair(&collection.created_by).is_some(),
        }
    }

    /// Returns whether it has more to do than to open connections.
    pub(crate) fn speaks_http(&self) -> bool {
        self.pages().next().is_some() || self.has_pairs()
    }

    pub(crate) fn has_pairs(&self) -> bool {
        self.pairs().next().is_some()
    }

    /// Draws a request for an item, or none if the turn is that of a page.
    fn item_request(
        &self,
        earlier: &mut dyn Iterator<Item = &WebRequest>,
        random: &mut Random,
        unique: u64,
    ) -> Option<WebRequest> {
        let (collection, pair) = pick(&Vec::from_iter(self.pairs()), random)?;
        let recent = earlier.take(RECENT_REQUESTS).filter_map(|request| match request {
            WebRequest::Create(other, value) if *other == collection => Some(*value),
            _ => None,
        });
        let item = pick(&Vec::from_iter(recent), random);

        let drawn = random.random_range(0..100);
        if drawn < READS && pair.resource.is_listed() {
            Some(WebRequest::List(collection))
        } else if drawn < READS {
            Some(WebRequest::Read(collection, item?))
        } else if drawn < READS + DELETES {
            pair.resource.delete.as_ref()?;
            Some(WebRequest::Delete(collection, item?))
        } else {
            (drawn < READS + DELETES + CREATES)
                .then(|| WebRequest::Create(collection, value_of(unique)))
        }
    }
}

impl Workload for WebLoad {
    type Request = WebRequest;
    type Response = WebResponse;

    fn next_request(&self, random: &mut Random, unique: u64) -> WebRequest {
        self.next_request_after(&mut std::iter::empty(), random, unique)
    }

    /// A bare connection is the last resort, because MySQL blocks a host that opens many without a handshake.
    fn next_request_after(
        &self,
        earlier: &mut dyn Iterator<Item = &WebRequest>,
        random: &mut Random,
        unique: u64,
    ) -> WebRequest {
        let create = |(collection, _)| WebRequest::Create(collection, value_of(unique));
        self.item_request(earlier, random, unique)
            .or_else(|| pick(&Vec::from_iter(self.pages()), random))
            .or_else(|| pick(&Vec::from_iter(self.pairs()), random).map(create))
            .unwrap_or_else(|| WebRequest::Connect(self.apis[0].address.clone()))
    }

    fn final_requests(&self) -> Vec<WebRequest> {
        let lists = self.pairs().filter(|(_, pair)| pair.resource.is_listed());
        let without_pages = self.apis.iter().filter(|api| api.pages.is_empty());

        let mut requests = Vec::from_iter(self.pages());
        requests.extend(lists.map(|(collection, _)| WebRequest::List(collection)));
        requests.extend(without_pages.map(|api| WebRequest::Connect(api.address.clone())));

        let writable = self.pairs().filter(|(_, pair)| pair.accepted_creates > 0);
        requests.extend(writable.map(|(collection, _)| WebRequest::FinalWrite(collection)));
        requests
    }

    fn final_request_after(
        &self,
        request: &WebRequest,
        response: &WebResponse,
    ) -> Option<WebRequest> {
        let (WebRequest::Create(collection, value), WebResponse::Created { .. }) =
            (request, response)
        else {
            return None;
        };
        let is_listed = self.pair(collection)?.resource.is_listed();
        (!is_listed).then(|| WebRequest::Read(collection.clone(), *value))
    }

    fn check_history(&self, history: &[OperationOf<Self>]) -> Result<(), Anomaly> {
        checker::check(history)
    }
}

/// A story shows the requests as HTTP, and a check reads them as JSON.
pub(crate) struct WebVocabulary {
    as_json: JsonVocabulary<WebLoad>,
}

impl WebVocabulary {
    pub(crate) fn new(load: WebLoad) -> Self {
        let as_json = JsonVocabulary {
            call: WebRequest::call,
            result: |_, response| format!("{response:?}").into(),
            can_send: Box::new(move |request| load.has_route(request)),
        };
        Self { as_json }
    }
}

impl Vocabulary for WebVocabulary {
    fn operation(&self, request: &dyn Any) -> String {
        self.as_json.operation(request)
    }

    fn request(&self, request: &dyn Any) -> String {
        request
            .downcast_ref::<WebRequest>()
            .map(|request| format!("{request:?}"))
            .unwrap_or_default()
    }

    fn result(&self, _: &dyn Any, response: &dyn Any) -> Option<String> {
        response.downcast_ref::<WebResponse>().map(|response| format!("{response:?}"))
    }

    fn sample(&self, request: &dyn Any, response: &dyn Any) -> String {
        let result = self.result(request, response).unwrap_or_default();
        format!("{} → {result}", self.request(request))
    }

    fn history_line(
        &self,
        operation: &RecordedOperation<&dyn Any, &dyn Any>,
        error: Option<&str>,
    ) -> String {
        self.as_json.history_line(operation, error)
    }

    fn can_send(&self, request: &dyn Any) -> bool {
        self.as_json.can_send(request)
    }

    fn is_skipped(&self, response: &dyn Any) -> bool {
        response.downcast_ref() == Some(&WebResponse::Skipped)
    }
}
