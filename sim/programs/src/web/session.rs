//! The performance of a web load's requests, and all that they remember during a run: logins, and the items of each pair.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use sim_history::operations::Call;

use super::{
    api::Api,
    client::Client,
    endpoint::{Address, Template},
    login::User,
    requests::{Collection, WebRequest, WebResponse},
    stock::Stock,
    visit::{Outcome, Visit},
};
use crate::protocol::Decoded;

const UNKNOWN_REQUEST: &str = "the test has no such request";

#[derive(Default)]
pub(crate) struct Session {
    users: RefCell<BTreeMap<Address, Rc<User>>>,
    stocks: RefCell<BTreeMap<(Address, String), Rc<Stock>>>,
}

async fn get(path: &str, visit: &Visit<'_>) -> Outcome {
    let Some(page) = visit.api.page(path) else {
        return Decoded::Failed(UNKNOWN_REQUEST.into());
    };
    let request = Template::page(path);
    visit
        .read(&request, &Call::new("get"), |reply| {
            page.is_served_by(reply.status).then_some(WebResponse::Status(reply.status))
        })
        .await
}

impl Session {
    fn stock(&self, collection: &Collection, api: &Api) -> Option<Rc<Stock>> {
        let pair = api.pair(&collection.created_by)?;
        let mut stocks = self.stocks.borrow_mut();
        let stock = stocks.entry((api.address.clone(), pair.name()));
        Some(stock.or_insert_with(|| Rc::new(Stock::new(pair.clone()))).clone())
    }

    pub(crate) async fn perform(
        &self,
        request: &WebRequest,
        apis: &[Api],
        client: &Client,
    ) -> Outcome {
        let address = request.address();
        let Some(api) = apis.iter().find(|api| api.address == *address) else {
            return Decoded::Failed(UNKNOWN_REQUEST.into());
        };
        let user = self.users.borrow_mut().entry(address.clone()).or_default().clone();
        let visit = &Visit { user, api, client };

        match request {
            WebRequest::Connect(_) => match client.connect(address).await {
                Ok(()) => Decoded::Ok(WebResponse::Connected),
                Err(cause) => Decoded::Failed(cause.to_string()),
            },
            WebRequest::Get(_, path) => get(path, visit).await,
            WebRequest::List(collection) if let Some(stock) = self.stock(collection, api) => {
                stock.list(visit).await
            }
            WebRequest::Create(collection, value)
                if let Some(stock) = self.stock(collection, api) =>
            {
                stock.create(*value, visit).await
            }
            WebRequest::Read(collection, value)
                if let Some(stock) = self.stock(collection, api) =>
            {
                stock.read(*value, visit).await
            }
            WebRequest::Delete(collection, value)
                if let Some(stock) = self.stock(collection, api) =>
            {
                stock.delete(*value, visit).await
            }
            WebRequest::FinalWrite(collection) if let Some(stock) = self.stock(collection, api) => {
                stock.write_finally(visit).await
            }
            _ => Decoded::Failed(UNKNOWN_REQUEST.into()),
        }
    }
}
