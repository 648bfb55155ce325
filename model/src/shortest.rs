//! Shortest-path search for examples and counterexamples. The result is the same in every run, with any number of
//! threads.
//!
//! stateright's own search decides *whether* a property is violated, but its path is arbitrary: each discovery replaces
//! the previous one while another property is open, and its threads do not visit states in order of depth. So this
//! module searches again, level by level, until it has the requested paths. All threads expand each level, and their
//! results are merged in the order of the states and their actions.

use std::{collections::HashSet, hash::Hasher as _};

use stateright::{Expectation, Model, Property};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    path::ModelPath,
    world::{Action, ClusterModel, ModelState},
};

/// The number of states that each thread expands before the results are merged.
const PART: usize = 512;

/// The condition that ends a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// A path has been found for every property.
    All,
    /// A path has been found for any property.
    Any,
}

/// How a visited state was reached: the index of its parent, and of the parent's action.
struct Origin {
    from: usize,
    turn: usize,
}

struct Search<'a> {
    model: &'a ClusterModel,
    threads: usize,
    known: HashSet<u64>,
    origins: Vec<Origin>,
}

/// A state with its index among the visited states.
type Placed = (usize, ModelState);

/// A successor state with its hash and origin.
type Successor = (u64, Origin, ModelState);

/// Returns the shortest path for each named property: a counterexample of an `always` property, or an example of a
/// `sometimes` property. `progress` receives the number of states visited and the current depth.
pub fn shortest(
    model: &ClusterModel,
    names: &[&'static str],
    until: Until,
    threads: usize,
    progress: &dyn Fn(usize, usize),
) -> Vec<ModelPath> {
    let mut open: Vec<Property<ClusterModel>> = model.properties();
    open.retain(|property| names.contains(&property.name));
    let mut search =
        Search { model, threads: threads.max(1), known: HashSet::new(), origins: Vec::new() };
    let first = model.init_states().into_iter().map(|world| {
        let origin = Origin { from: usize::MAX, turn: 0 };
        (fingerprint(&world), origin, world)
    });
    let mut level = search.add(first);
    let (mut found, mut depth) = (Vec::new(), 1);
    while !level.is_empty() {
        for (place, world) in &level {
            let before = open.len();
            open.retain(|property| {
                let is_shown = shows(property, model, world);
                if is_shown {
                    found.push(search.path(property.name, *place));
                }
                !is_shown
            });
            if open.is_empty() || until == Until::Any && open.len() < before {
                return found;
            }
        }
        depth += 1;
        level = search.expand(&level, |states| progress(states, depth));
    }
    found
}

fn shows(property: &Property<ClusterModel>, model: &ClusterModel, world: &ModelState) -> bool {
    let holds = (property.condition)(model, world);
    match property.expectation {
        Expectation::Always => !holds,
        Expectation::Sometimes => holds,
        Expectation::Eventually => unreachable!("no model has such a property"),
    }
}

fn fingerprint(world: &ModelState) -> u64 {
    let mut hasher = Xxh3::new();
    std::hash::Hash::hash(world, &mut hasher);
    hasher.finish()
}

impl Search<'_> {
    /// Returns the unvisited successors of a level.
    fn expand(&mut self, level: &[Placed], progress: impl Fn(usize)) -> Vec<Placed> {
        let mut next = Vec::new();
        for parts in level.chunks(self.threads * PART) {
            let successors: Vec<Vec<Successor>> = std::thread::scope(|scope| {
                let search = &*self;
                let spawned: Vec<_> = parts
                    .chunks(PART)
                    .map(|part| scope.spawn(move || search.successors(part)))
                    .collect();
                spawned
                    .into_iter()
                    .map(|part| part.join().expect("a search thread panicked"))
                    .collect()
            });
            next.extend(self.add(successors.into_iter().flatten()));
            progress(self.known.len());
        }
        next
    }

    fn successors(&self, part: &[Placed]) -> Vec<Successor> {
        let (mut all, mut actions) = (Vec::new(), Vec::new());
        for (place, world) in part {
            self.model.actions(world, &mut actions);
            for (turn, action) in actions.drain(..).enumerate() {
                let Some(next) = self.model.next_state(world, action) else { continue };
                let hash = fingerprint(&next);
                if !self.known.contains(&hash) {
                    all.push((hash, Origin { from: *place, turn }, next));
                }
            }
        }
        all
    }

    /// Marks states as visited and returns the new ones. Of equal states, the first is kept.
    fn add(&mut self, successors: impl Iterator<Item = Successor>) -> Vec<Placed> {
        let mut added = Vec::new();
        for (hash, origin, world) in successors {
            if self.known.insert(hash) {
                added.push((self.origins.len(), world));
                self.origins.push(origin);
            }
        }
        added
    }

    fn path(&self, property: &'static str, place: usize) -> ModelPath {
        let mut turns = Vec::new();
        let mut at = place;
        while let Some(Origin { from, turn }) = self.origins.get(at)
            && *from != usize::MAX
        {
            turns.push(*turn);
            at = *from;
        }
        let mut last = self.model.init_states().swap_remove(at);
        let (mut actions, mut choice): (Vec<Action>, Vec<Action>) = (Vec::new(), Vec::new());
        for turn in turns.into_iter().rev() {
            self.model.actions(&last, &mut choice);
            let action = choice.swap_remove(turn);
            choice.clear();
            last = self
                .model
                .next_state(&last, action.clone())
                .expect("the search already took this action");
            actions.push(action);
        }
        ModelPath { property, actions, last }
    }
}
