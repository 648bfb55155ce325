//! The graph of dependencies, and the search for a short cycle in it.
//!
//! Tarjan's strongly connected components (1972) decide in linear time whether there is a cycle. Breadth-first searches
//! within the components then find a short one. Their budget affects which cycle is reported, but never the verdict.
//!
//! Some dependencies lead from many transactions to many others. They pass through *junctions*, nodes that are not
//! transactions, which keeps the graph linear in size.

use std::collections::{BTreeMap, VecDeque};

use rustc_hash::FxHashMap;

/// The edges that may be examined in the search for a shorter or more basic cycle.
const BUDGET: usize = 5_000_000;

/// The type of a dependency.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The second transaction appended after the first.
    Write,
    /// The second transaction read the first one's append.
    Read,
    /// An anti-dependency: the first transaction read a list without the second one's append.
    Anti,
    /// The first transaction completed before the second began.
    RealTime,
    /// The continuation of the edge that entered a junction.
    Link,
}

impl Kind {
    pub(super) fn label(self) -> &'static str {
        match self {
            Kind::Write => "ww",
            Kind::Read => "wr",
            Kind::Anti => "rw",
            Kind::RealTime => "realtime",
            Kind::Link => "link",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Edge {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) kind: Kind,
    /// The append that causes the dependency.
    pub(super) element: Option<usize>,
}

/// A graph whose first nodes are the operations of a history.
pub(super) struct Graph {
    transactions: usize,
    /// The edges that leave each node.
    edges: Vec<Vec<Edge>>,
}

impl Graph {
    pub(super) fn new(transactions: usize) -> Self {
        Self { transactions, edges: vec![Vec::new(); transactions] }
    }

    pub(super) fn add_junction(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    /// Adds an edge, unless it is a transaction's dependency on itself.
    pub(super) fn add(&mut self, edge: Edge) {
        if edge.from != edge.to {
            self.edges[edge.from].push(edge);
        }
    }

    /// Returns a short cycle of these kinds, if there is any.
    pub(super) fn cycle(&self, kinds: &[Kind]) -> Option<Vec<Edge>> {
        let view = View { graph: self, kinds, separates_anti: false };
        view.shortest(&view.components(), Anti::Anywhere)
    }

    /// Returns a cycle of the most basic class, in a graph that has none without real time.
    pub(super) fn real_time_cycle(&self) -> Option<Vec<Edge>> {
        let all = [Kind::Write, Kind::Read, Kind::Anti, Kind::RealTime];
        let any = self.cycle(&all)?;

        self.cycle(&[Kind::Write, Kind::RealTime])
            .or_else(|| self.cycle(&[Kind::Write, Kind::Read, Kind::RealTime]))
            .or_else(|| self.nonadjacent_cycle(&all))
            .or(Some(any))
    }

    /// Returns a short cycle without two anti-dependencies in a row, if there is any. It prefers a single one.
    pub(super) fn nonadjacent_cycle(&self, kinds: &[Kind]) -> Option<Vec<Edge>> {
        let view = View { graph: self, kinds, separates_anti: true };
        let components = view.components();
        view.shortest(&components, Anti::AtStart)
            .or_else(|| view.shortest(&components, Anti::Anywhere).map(without_detours))
    }
}

/// Where a cycle may have anti-dependencies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Anti {
    AtStart,
    Anywhere,
}

/// The part of a graph that a search may use. Its *states* are twice a node, plus one if an anti-dependency led there
/// and so may not follow.
struct View<'g> {
    graph: &'g Graph,
    kinds: &'g [Kind],
    separates_anti: bool,
}

/// A state on the stack of the depth-first search.
struct Frame {
    state: usize,
    next_edge: usize,
    /// The least discovery number that the state is known to reach.
    low: usize,
}

/// The last step of the shortest known path to a state.
#[derive(Clone, Copy)]
struct Step<'g> {
    previous: usize,
    edge: &'g Edge,
    length: usize,
}

impl<'g> View<'g> {
    fn edges(&self, state: usize) -> &'g [Edge] {
        &self.graph.edges[state / 2]
    }

    /// Returns the state that an edge leads to, if it may be taken.
    fn follow(&self, state: usize, edge: &Edge) -> Option<usize> {
        let after_anti = state % 2;
        match edge.kind {
            // A junction is not a transaction, so it passes on whether an anti-dependency came last.
            Kind::Link => Some(edge.to * 2 + after_anti),
            kind if !self.kinds.contains(&kind) => None,
            Kind::Anti if self.separates_anti => (after_anti == 0).then_some(edge.to * 2 + 1),
            _ => Some(edge.to * 2),
        }
    }

    /// Returns the component of each state that is on a cycle. The stack is explicit, because a path may be very long.
    fn components(&self) -> FxHashMap<usize, usize> {
        const UNVISITED: usize = 0;
        // It is above every discovery number, so a finished state lowers no other.
        const FINISHED: usize = usize::MAX;

        let mut components = FxHashMap::default();
        let mut numbers = vec![UNVISITED; self.graph.edges.len() * 2];
        let mut unfinished = Vec::new();
        let mut frames = Vec::new();
        for root in (0..self.graph.transactions).map(|node| node * 2) {
            if numbers[root] == UNVISITED {
                frames.push(Frame { state: root, next_edge: 0, low: FINISHED });
            }

            while let Some(frame) = frames.last_mut() {
                let state = frame.state;
                if numbers[state] == UNVISITED {
                    // Only unfinished states are compared, so their position serves as the discovery number.
                    unfinished.push(state);
                    numbers[state] = unfinished.len();
                    frame.low = unfinished.len();
                }

                // Take the state's next edge: descend into a new state, or note how far back a known one lies.
                if let Some(edge) = self.edges(state).get(frame.next_edge) {
                    frame.next_edge += 1;
                    match self.follow(state, edge) {
                        Some(next) if numbers[next] == UNVISITED => {
                            frames.push(Frame { state: next, next_edge: 0, low: FINISHED });
                        }
                        Some(next) => frame.low = frame.low.min(numbers[next]),
                        None => {}
                    }
                    continue;
                }

                // All edges are done. A state that reaches nothing older than itself is the root of a component, which
                // consists of the unfinished states from it on. No edge is a loop, so a single state has no cycle.
                let low = frame.low;
                frames.pop();
                if low == numbers[state] {
                    let is_cyclic = unfinished.len() > low;
                    for member in unfinished.drain(low - 1..) {
                        numbers[member] = FINISHED;
                        if is_cyclic {
                            components.insert(member, state);
                        }
                    }
                } else if let Some(parent) = frames.last_mut() {
                    parent.low = parent.low.min(low);
                }
            }
        }
        components
    }

    /// Returns the shortest cycle that the budget finds. With [`Anti::Anywhere`], the first search already finds one.
    fn shortest(&self, components: &FxHashMap<usize, usize>, anti: Anti) -> Option<Vec<Edge>> {
        let mut best: Option<Vec<Edge>> = None;
        let mut work = 0;
        for start in (0..self.graph.transactions).map(|node| node * 2) {
            // No cycle is shorter than two, because a transaction never depends on itself.
            let limit = best.as_ref().map_or(usize::MAX, Vec::len);
            if work > BUDGET || limit == 2 {
                break;
            }
            if components.contains_key(&start) {
                best = self.cycle_through(start, components, anti, limit, &mut work).or(best);
            }
        }
        best
    }

    /// Returns the shortest cycle through `start`, if it has fewer than `limit` dependencies.
    fn cycle_through(
        &self,
        start: usize,
        components: &FxHashMap<usize, usize>,
        anti: Anti,
        limit: usize,
        work: &mut usize,
    ) -> Option<Vec<Edge>> {
        // This is a breadth-first search in which links weigh nothing. A cycle never leaves its component.
        let component = components.get(&start);
        let mut steps: FxHashMap<usize, Step<'_>> = FxHashMap::default();
        let mut queue = VecDeque::from([(start, 0)]);
        while let Some((state, distance)) = queue.pop_front() {
            if state == start && distance > 0 {
                return Some(trace(start, &steps));
            }

            for edge in self.edges(state) {
                *work += 1;
                let Some(next) = self.follow(state, edge) else { continue };

                let is_link = edge.kind == Kind::Link;
                let length = distance + usize::from(!is_link);
                let is_allowed =
                    edge.kind != Kind::Anti || anti == Anti::Anywhere || state == start;
                let is_shorter = length < steps.get(&next).map_or(limit, |step| step.length);
                if !is_allowed || !is_shorter || components.get(&next) != component {
                    continue;
                }

                // Links add no length, so they go to the front to keep the queue sorted.
                steps.insert(next, Step { previous: state, edge, length });
                if is_link {
                    queue.push_front((next, length));
                } else {
                    queue.push_back((next, length));
                }
            }
        }
        None
    }
}

/// Returns the path from `start` back to itself, with each passage through junctions as one edge.
fn trace(start: usize, steps: &FxHashMap<usize, Step<'_>>) -> Vec<Edge> {
    // The steps point backward, so the path is collected in reverse.
    let mut path = Vec::new();
    let mut state = start;
    while path.is_empty() || state != start {
        path.push(*steps[&state].edge);
        state = steps[&state].previous;
    }

    // A link only extends the edge that entered its junction, which keeps its kind.
    let mut cycle: Vec<Edge> = Vec::new();
    for edge in path.into_iter().rev() {
        match cycle.last_mut() {
            Some(entering) if edge.kind == Kind::Link => {
                entering.to = edge.to;
                entering.element = edge.element;
            }
            _ => cycle.push(edge),
        }
    }
    cycle
}

/// Reduces a cycle of states, which may visit a transaction twice, to one that does not. Neither has two
/// anti-dependencies in a row.
fn without_detours(walk: Vec<Edge>) -> Vec<Edge> {
    let mut path: Vec<Edge> = Vec::new();
    let mut positions = BTreeMap::new();
    for edge in walk {
        positions.insert(edge.from, path.len());
        path.push(edge);
        let Some(&position) = positions.get(&edge.to) else { continue };

        // The walk has returned to a transaction. The part since then is a cycle itself, and is the result unless
        // closing it joins two anti-dependencies.
        let detour = path.split_off(position);
        if detour[0].kind != Kind::Anti || edge.kind != Kind::Anti {
            return detour;
        }
        // The detour begins and ends with anti-dependencies, so its neighbors are of other kinds, and may be joined.
        for edge in detour {
            positions.remove(&edge.from);
        }
    }
    path
}
