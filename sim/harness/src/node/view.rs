//! The running nodes of all roles, as a test's conditions see them.

use std::any::{Any, type_name};

use sim_engine::platform::topology::NodeId;

use super::boxed_node::RunningNode;

/// The running nodes of a cluster, as a condition that spans several [roles](crate::Role) sees them.
///
/// [`Sim::cluster_always`](crate::Sim::cluster_always), [`Sim::cluster_eventually`](crate::Sim::cluster_eventually) and
/// [`Sim::load_after`](crate::Sim::load_after) pass it to their conditions, which can then read any node's fields. A
/// node that is down is not among them. For nodes of one type, [`Sim::always`](crate::Sim::always) passes a plain
/// slice.
///
/// # Examples
///
/// A leader counts epochs, and announces each once it is durable. So no follower is ahead of it, even after a crash.
///
/// ```
/// use harness::{Nodes, Role, Sim};
/// # use harness::{Input, Io, Node};
/// # use std::time::Duration;
///
/// struct Leader {
///     epoch: u64,
/// }
///
/// struct Follower {
///     epoch: u64,
/// }
/// #
/// # const PERIOD: Duration = Duration::from_millis(100);
/// #
/// # impl Node for Leader {
/// #     type Message = u64;
/// #     type Record = ();
/// #     type Spec = ();
/// #
/// #     fn start(io: &mut Io<Self>, recovered: Vec<()>) -> Self {
/// #         io.set_timer(0, PERIOD);
/// #         Self { epoch: recovered.len() as u64 }
/// #     }
/// #
/// #     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
/// #         let Input::Timer(tag) = input else { return };
/// #         self.epoch += 1;
/// #         io.append(());
/// #         for follower in io.nodes_of("follower") {
/// #             io.send_after_sync(follower, self.epoch);
/// #         }
/// #         io.set_timer(tag, PERIOD);
/// #     }
/// # }
/// #
/// # impl Node for Follower {
/// #     type Message = u64;
/// #     type Record = ();
/// #     type Spec = ();
/// #
/// #     fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
/// #         Self { epoch: 0 }
/// #     }
/// #
/// #     fn step(&mut self, input: Input<Self>, _: &mut Io<Self>) {
/// #         if let Input::Message(_, epoch) = input {
/// #             self.epoch = self.epoch.max(epoch);
/// #         }
/// #     }
/// # }
///
/// fn no_follower_is_ahead(nodes: Nodes<'_>) -> bool {
///     // While the leader is down, there is nothing to compare.
///     let Some(leader) = nodes.role::<Leader>("leader").pop() else { return true };
///     nodes.role::<Follower>("follower").iter().all(|follower| follower.epoch <= leader.epoch)
/// }
///
/// Sim::cluster()
///     .role(Role::<Leader>::new("leader", 1..=1))
///     .role(Role::<Follower>::new("follower", 2..=3))
///     .cluster_always("no follower is ahead", no_follower_is_ahead)
///     .seeds(10)
///     .check();
/// ```
#[derive(Clone, Copy)]
pub struct Nodes<'a>(pub(crate) &'a [RunningNode<'a>]);

impl<'a> Nodes<'a> {
    /// Returns the running nodes of a role, whose type is `N`.
    ///
    /// # Panics
    ///
    /// Panics if there is no such role, or if its nodes have another type.
    #[track_caller]
    pub fn role<N: Any>(&self, name: &str) -> Vec<&'a N> {
        let mut nodes = Vec::new();
        for running in self.0 {
            if let Some(site) = running.site
                && site.find_role(name) == site.role
            {
                nodes.push(typed(running));
            }
        }
        nodes
    }

    /// Returns a node of the type `N`, if it is running.
    ///
    /// # Panics
    ///
    /// Panics if the node has another type.
    #[track_caller]
    pub fn get<N: Any>(&self, node: NodeId) -> Option<&'a N> {
        Some(typed(self.0.iter().find(|running| running.id == node)?))
    }
}

#[track_caller]
fn typed<'a, N: Any>(running: &RunningNode<'a>) -> &'a N {
    let Some(node) = running.node.downcast_ref() else {
        panic!("n{} does not have the type `{}`", running.id, type_name::<N>())
    };
    node
}
