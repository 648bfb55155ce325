//! What a node knows of its place in the cluster: the topology, its role and its configuration.

use std::{
    any::{Any, type_name},
    fmt::Debug,
    ops::RangeInclusive,
    panic::AssertUnwindSafe,
    sync::Arc,
};

use super::topology::Topology;
use crate::util::random::Random;

/// A value that a test hands to its nodes.
pub type ConfigValue = Arc<dyn Any + Send + Sync>;

/// A function that makes a value for one run, and describes it for the story.
type ConfigFactory = Arc<dyn Fn(&mut Random) -> (ConfigValue, String) + Send + Sync>;

/// The source of a configuration value.
#[derive(Clone)]
pub enum Config {
    Fixed(ConfigValue),
    Drawn(ConfigFactory),
}

impl Config {
    pub fn fixed(value: impl Any + Send + Sync) -> Self {
        Self::Fixed(Arc::new(value))
    }

    pub fn drawn<T: Any + Debug + Send + Sync>(
        draw: impl Fn(&mut Random) -> T + Send + Sync + 'static,
    ) -> Self {
        Self::Drawn(Arc::new(move |random| {
            let value = draw(random);
            let text = format!("{value:?}");
            (Arc::new(value), text)
        }))
    }
}

/// Makes the values of one run, and adds the descriptions of those that are drawn to `texts`.
pub fn draw_configs(
    configs: &[Config],
    random: &mut Random,
    texts: &mut Vec<String>,
) -> Vec<ConfigValue> {
    let value_of = |config: &Config| match config {
        Config::Fixed(value) => value.clone(),
        Config::Drawn(draw) => {
            let (value, text) = draw(random);
            texts.push(text);
            value
        }
    };
    configs.iter().map(value_of).collect()
}

/// The place of the nodes of one role.
pub struct Site {
    pub topology: Topology,
    pub role: usize,
    /// The nodes with which the role starts.
    pub members: RangeInclusive<u32>,
    /// A later value hides an earlier one of its type. `Io` holds them, and is unwind safe.
    configs: AssertUnwindSafe<Vec<ConfigValue>>,
}

impl Site {
    pub fn new(topology: Topology, role: usize, configs: Vec<ConfigValue>) -> Arc<Self> {
        let members = topology.initial(role);
        Arc::new(Self { topology, role, members, configs: AssertUnwindSafe(configs) })
    }

    pub fn role_name(&self) -> &str {
        &self.topology.0[self.role].name
    }

    pub fn majority(&self) -> usize {
        self.topology.0[self.role].nodes as usize / 2 + 1
    }

    #[track_caller]
    pub fn find_role(&self, name: &str) -> usize {
        match self.topology.find_role(name) {
            Ok(role) => role,
            Err(error) => panic!("{error}"),
        }
    }

    #[track_caller]
    pub fn nodes_of(&self, role: &str) -> RangeInclusive<u32> {
        self.topology.initial(self.find_role(role))
    }

    #[track_caller]
    pub fn name_of(&self, node: u32) -> String {
        let index = (node as usize).checked_sub(1);
        let name = index.and_then(|index| self.topology.names().into_iter().nth(index));
        let Some(name) = name else { panic!("there is no node with the number {node}") };
        name
    }

    #[track_caller]
    pub fn config<T: Any + Send + Sync>(&self) -> Arc<T> {
        let value = self.configs.iter().rev().find_map(|value| value.clone().downcast().ok());
        let Some(value) = value else {
            panic!("the test has set no `config` of the type `{}` for this node", type_name::<T>())
        };
        value
    }
}
