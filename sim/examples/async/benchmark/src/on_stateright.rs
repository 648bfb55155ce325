//! The register as actors of stateright, with its linearizability tester.

use std::borrow::Cow;

use stateright::{
    Checker as _, Expectation, Model as _,
    actor::{
        Actor, ActorModel, Id, Network, Out, model_peers,
        register::{RegisterActor, RegisterMsg},
    },
    semantics::{LinearizabilityTester, register::Register},
};

use crate::register::{Call, NODES, Versioned};

type Message = RegisterMsg<u64, char, Internal>;

/// A call or an answer, with the request's id and whether it belongs to the second phase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Internal {
    Call(u64, Call),
    Answer(u64, bool, Versioned),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Request {
    id: u64,
    client: Id,
    write: Option<char>,
    /// The local value during the query, and then the value to store.
    value: Versioned,
    is_storing: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    stored: Versioned,
    requests: Vec<Request>,
}

struct Server {
    peers: Vec<Id>,
}

impl Server {
    /// Ends a phase. With three nodes, this one and the first peer to answer are a majority.
    fn on_answer(&self, state: &mut State, index: usize, value: Versioned, out: &mut Out<Self>) {
        let request = &mut state.requests[index];
        if request.is_storing {
            let Request { id, client, write, value: (_, value), .. } = state.requests.remove(index);
            let read = || RegisterMsg::GetOk(id, char::from(value as u8));
            return out.send(client, write.map_or_else(read, |_| RegisterMsg::PutOk(id)));
        }

        let newest = request.value.max(value);
        let (counter, _) = newest;
        request.value = request.write.map_or(newest, |value| (counter + 1, value.into()));
        request.is_storing = true;
        state.stored = state.stored.max(request.value);

        let store = Internal::Call(request.id, Call::Store(request.value));
        out.broadcast(&self.peers, &RegisterMsg::Internal(store));
    }
}

impl Actor for Server {
    type Msg = Message;
    type State = State;
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, _: Id, _: &Option<()>, _: &mut Out<Self>) -> State {
        State::default()
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<State>,
        from: Id,
        message: Message,
        out: &mut Out<Self>,
    ) {
        let (id, write) = match message {
            RegisterMsg::Put(id, value) => (id, Some(value)),
            RegisterMsg::Get(id) => (id, None),
            RegisterMsg::Internal(Internal::Call(id, call)) => {
                if let Call::Store(value) = call
                    && value > state.stored
                {
                    state.to_mut().stored = value;
                }
                let answer = Internal::Answer(id, call != Call::Query, state.stored);
                return out.send(from, RegisterMsg::Internal(answer));
            }
            RegisterMsg::Internal(Internal::Answer(id, is_storing, value)) => {
                let is_awaited = |it: &Request| (it.id, it.is_storing) == (id, is_storing);
                if let Some(index) = state.requests.iter().position(is_awaited) {
                    self.on_answer(state.to_mut(), index, value, out);
                }
                return;
            }
            RegisterMsg::PutOk(_) | RegisterMsg::GetOk(..) => return,
        };

        let request = Request { id, client: from, write, value: state.stored, is_storing: false };
        state.to_mut().requests.push(request);
        out.broadcast(&self.peers, &RegisterMsg::Internal(Internal::Call(id, Call::Query)));
    }
}

/// Explores up to `transitions` of two clients, on one thread, and returns the number of distinct states.
pub fn explore(transitions: usize) -> usize {
    let servers = NODES as usize;
    let checker = ActorModel::new((), LinearizabilityTester::new(Register('\0')))
        .actors(
            (0..servers)
                .map(|id| RegisterActor::Server(Server { peers: model_peers(id, servers) })),
        )
        .actors((0..2).map(|_| RegisterActor::Client { put_count: 1, server_count: servers }))
        .init_network(Network::new_unordered_nonduplicating([]))
        .property(Expectation::Always, "linearizable", |_, state| {
            state.history.serialized_history().is_some()
        })
        .record_msg_in(RegisterMsg::record_returns)
        .record_msg_out(RegisterMsg::record_invocations)
        .checker()
        .threads(1)
        .target_state_count(transitions)
        .spawn_bfs()
        .join();

    checker.assert_no_discovery("linearizable");
    checker.unique_state_count()
}
