//! The running nodes of all roles, as a test's conditions see them.

use std::any::{Any, type_name};

use super::{boxed_node::RunningNode, context::NodeId};

/// The nodes of a cluster that are running, for conditions that span several roles.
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
