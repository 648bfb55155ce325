//! A correct system that refuses or parks requests, and so resembles one that does nothing.

use harness::{Input, Io, Node, Random, Spec};
use serde::{Deserialize, Serialize};

use super::sim;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Vault {
    owner: Option<u64>,
    is_sealed: bool,
    content: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Request {
    /// A read whose response is constant.
    Ping,
    /// Succeeds once.
    Claim(u64),
    /// Succeeds until the rare `Seal`.
    Store(u64),
    Seal,
    /// Gets no answer while the vault is empty.
    Take,
}

impl Spec for Vault {
    type Request = Request;
    type Response = ();

    fn apply(&mut self, request: &Request) {
        match *request {
            Request::Claim(owner) => self.owner = self.owner.or(Some(owner)),
            Request::Store(value) if !self.is_sealed => self.content = Some(value),
            Request::Seal => self.is_sealed = true,
            Request::Take => self.content = None,
            Request::Ping | Request::Store(_) => {}
        }
    }

    fn generate(random: &mut Random, unique: u64) -> Request {
        match random.random_range(0..100_u32) {
            0 => Request::Seal,
            1..10 => Request::Take,
            10..40 => Request::Claim(unique),
            40..70 => Request::Store(unique),
            _ => Request::Ping,
        }
    }

    fn is_read_only(request: &Request) -> bool {
        *request == Request::Ping
    }

    fn final_reads() -> Vec<Request> {
        vec![Request::Ping]
    }
}

impl Node for Vault {
    type Message = ();
    type Record = Self;
    type Spec = Self;

    fn start(_: &mut Io<Self>, mut recovered: Vec<Self>) -> Self {
        recovered.pop().unwrap_or_default()
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        let Input::Request(id, request) = input else { return };
        let before = self.clone();
        self.apply(&request);

        if *self != before || request == Request::Ping {
            io.append(self.clone());
            io.reply_after_sync(id, ());
        } else if request != Request::Take {
            io.reject(id);
        }
    }
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn refusals_that_the_specification_explains_pass() {
    sim::<Vault>(|sim| sim.nodes(1..=1)).unwrap();
}
