//! The breakpoints in the memory of a process. A fork copies them with that memory.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use harness::low_level::sort;

use super::{odds::Odds, strategy::SMALL_GROUP};
use crate::{
    code::{Group, Point, PointKind, is_runtime_library},
    platform::{INT3, Module, Patch, Tracee},
    supervision::stall::Place,
};

/// A group that is armed entirely is small, so its breakpoints may last this many times as long.
const SMALL_GROUP_FACTOR: u64 = 6;
/// Another breakpoint lasts one pass, or up to 32. Most of its chance of a stall is in the first few.
const MAX_LIMIT_DOUBLINGS: u32 = 5;
/// The passes after which a dispatch is spent. Each is at another place of the interpreted code, so all have the same worth.
const DISPATCH_LIMIT: u64 = 64;
/// Those of an atomic instruction in a dense seed. A lock-free algorithm needs several threads in several rounds.
const DENSE_ATOMIC_FACTOR: u64 = 6;
/// Those of any breakpoint after a stall, so that a few further threads can stall in the same window.
const MIN_LIMIT_AFTER_STALL: u64 = 4;
/// The distance, in points, within which a spent breakpoint moves. That is about one function, which is known to run.
const NEIGHBORHOOD: usize = 48;
/// The number of spent breakpoints that an epoch replaces. Most of them are reached, so this sets the cost of an epoch.
const SUCCESSORS_PER_EPOCH: usize = 128;
/// The number of fresh ones that it adds to a group, so that code far from all earlier ones is reached in time.
const FRESH_PER_EPOCH: usize = 8;
/// It bounds the memory, and the cost of a fork.
const MAX_BREAKPOINTS: usize = 1 << 16;
/// The number of addresses in generated code that a process remembers. Old ones must give way, because a compiler replaces their code.
const MAX_RETURNS: usize = 512;

/// A point of a mapped module.
#[derive(Clone)]
struct Sample {
    module: Rc<Module>,
    group: Group,
    index: usize,
    /// The passes of its earlier breakpoints.
    earlier_passes: u64,
}

impl Sample {
    fn points(&self) -> &[Point] {
        self.module.analysis.points(self.group)
    }

    fn is_runtime(&self) -> bool {
        self.group.is_runtime || is_runtime_library(&self.module.name)
    }

    fn address(&self) -> u64 {
        self.module.bias.wrapping_add(self.points()[self.index].offset())
    }
}

#[derive(Clone)]
pub(crate) struct Breakpoint {
    sample: Sample,
    /// The number of the arming that has placed it.
    pub(crate) batch: u64,
    /// The number of passes by all threads, and that at which it is spent.
    pub(crate) passes: u64,
    limit: u64,
}

impl Breakpoint {
    pub(crate) fn kind(&self) -> PointKind {
        self.sample.group.kind
    }

    /// Returns how much its latest pass counts. An interpreter passes the same points in all code, so there each pass is a new place.
    pub(crate) fn weight(&self) -> f64 {
        if self.kind() == PointKind::Dispatch {
            1.0
        } else {
            1.0 / (self.sample.earlier_passes + self.passes) as f64
        }
    }

    pub(crate) fn is_in_goroutine(&self) -> bool {
        self.sample.module.analysis.has_goroutines && !self.sample.group.is_runtime
    }

    /// Keeps it for the threads that follow one which has stalled there.
    pub(crate) fn prolong(&mut self) {
        self.limit = self.limit.max(MIN_LIMIT_AFTER_STALL);
    }

    /// Makes its latest pass its last.
    pub(crate) fn spend(&mut self) {
        self.limit = self.passes;
    }

    /// Keeps it beyond the pass that is about to be counted.
    pub(crate) fn keep(&mut self) {
        self.limit = self.limit.max(self.passes + 2);
    }

    pub(crate) fn place(&self) -> Place {
        let Sample { module, index, .. } = &self.sample;
        Place::Instruction {
            module: module.name.clone(),
            offset: self.sample.points()[*index].offset(),
        }
    }

    /// Returns a key that the points of one group of one module share.
    pub(crate) fn code(&self) -> u64 {
        self.sample.module.addresses.start + self.sample.group.index() as u64
    }
}

#[derive(Clone, Default)]
pub(crate) struct Breakpoints {
    /// Whether the process reports its source lines, and whether it has been searched for a runtime that can.
    pub(crate) has_line_tracer: bool,
    pub(crate) is_searched: bool,

    modules: Vec<Rc<Module>>,
    pub(crate) generated: Vec<Range<u64>>,
    /// Whether those two are complete.
    is_current: bool,
    /// The descriptions of code that gets no breakpoints, until they are reported.
    pub(crate) gaps: Vec<String>,
    /// The code that the program has made writable, which may differ from its file.
    changed: Vec<Range<u64>>,

    /// The first byte of each instruction that has an `int3`.
    originals: BTreeMap<u64, u8>,
    drawn: BTreeMap<u64, Breakpoint>,
    spent: Vec<Sample>,
    /// Return addresses in generated code, as often as they have been seen.
    pub(crate) returns: Vec<u64>,

    period: u64,
    epoch: u64,
    pub(crate) batch: u64,
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

/// The code of the process.
impl Breakpoints {
    /// Notes that the process has mapped more code.
    pub(crate) fn expect_code(&mut self) {
        self.is_current = false;
    }

    /// Restores the modules of which a mapping is about to change.
    pub(crate) fn release(&mut self, tracee: &Tracee, addresses: &Range<u64>) {
        let released: Vec<_> =
            self.modules.extract_if(.., |module| overlap(&module.addresses, addresses)).collect();
        for module in released {
            self.disarm(tracee, |address| module.addresses.contains(&address));
            self.spent.retain(|sample| sample.module != module);
            self.is_current = false;
        }
    }

    /// Leaves some code to a program that is about to change it.
    pub(crate) fn abandon(&mut self, tracee: &Tracee, addresses: Range<u64>) {
        self.release(tracee, &addresses);

        // A compiler does this again and again, to adjacent pages.
        let mut merged = addresses;
        let touching = merged.start.saturating_sub(1)..merged.end.saturating_add(1);
        for other in self.changed.extract_if(.., |other| overlap(other, &touching)) {
            merged = merged.start.min(other.start)..merged.end.max(other.end);
        }
        self.changed.push(merged);
    }

    /// Reads the mappings of the process, and returns the modules that are new.
    fn read_code(
        &mut self,
        tracee: &Tracee,
        executable: &str,
        has_runtime: bool,
    ) -> Vec<Rc<Module>> {
        let map = tracee.code_map(executable, has_runtime);
        self.generated = map.generated;
        self.gaps = map.gaps;
        self.is_current = true;

        let is_new = |module: &Module| {
            let known = self.modules.iter().map(|known| &known.addresses);
            !known.chain(&self.changed).any(|addresses| overlap(addresses, &module.addresses))
        };
        let new: Vec<_> = map.modules.into_iter().filter(is_new).map(Rc::new).collect();
        self.modules.extend(new.iter().cloned());
        new
    }

    /// Returns the address and the first byte of a place, if that is a point of this process.
    fn locate(&self, place: &Place) -> Option<(u64, u8)> {
        let Place::Instruction { module: name, offset } = place else { return None };
        self.modules.iter().filter(|module| module.name == *name).find_map(|module| {
            let address = module.bias.wrapping_add(*offset);
            let point =
                module.analysis.find(*offset).filter(|_| module.addresses.contains(&address))?;
            Some((address, point.first_byte))
        })
    }

    pub(crate) fn is_at(&self, place: &Place, address: u64) -> bool {
        self.locate(place).is_some_and(|(own, _)| own == address)
    }
}

/// The patches.
impl Breakpoints {
    /// Returns the first byte of an instruction, if it has a breakpoint.
    pub(crate) fn original(&self, address: u64) -> Option<u8> {
        self.originals.get(&address).copied()
    }

    fn arm(&mut self, tracee: &Tracee, instructions: impl IntoIterator<Item = (u64, u8)>) {
        let mut patches = Vec::new();
        for (address, from) in instructions {
            if self.originals.insert(address, from).is_none() {
                patches.push(Patch { address, from, to: INT3 });
            }
        }
        tracee.patch(patches);
    }

    fn disarm(&mut self, tracee: &Tracee, is_selected: impl Fn(u64) -> bool) {
        self.drawn.retain(|address, _| !is_selected(*address));
        let removed = self.originals.extract_if(.., |address, _| is_selected(*address));
        tracee.patch(removed.map(|(address, to)| Patch { address, from: INT3, to }).collect());
    }

    /// Removes all that an earlier period has left.
    pub(crate) fn enter_period(&mut self, tracee: &Tracee, period: u64) {
        if self.period != period {
            self.disarm(tracee, |_| true);
            *self = Self {
                has_line_tracer: self.has_line_tracer,
                is_searched: self.is_searched,
                changed: std::mem::take(&mut self.changed),
                period,
                ..Self::default()
            };
        }
    }

    /// Does something while the process has its original code.
    pub(crate) fn while_hidden<T>(&self, tracee: &Tracee, operation: impl FnOnce() -> T) -> T {
        let originals = || self.originals.iter().map(|(address, byte)| (*address, *byte));
        tracee.patch(originals().map(|(address, to)| Patch { address, from: INT3, to }).collect());
        let result = operation();
        tracee
            .patch(originals().map(|(address, from)| Patch { address, from, to: INT3 }).collect());
        result
    }
}

/// Listed stalls.
impl Breakpoints {
    /// Reads the mappings again if they have changed.
    pub(crate) fn refresh(&mut self, tracee: &Tracee, executable: &str) {
        if !self.is_current {
            self.read_code(tracee, executable, true);
        }
    }

    /// Arms exactly these places.
    pub(crate) fn arm_only<'a>(
        &mut self,
        tracee: &Tracee,
        places: impl Iterator<Item = &'a Place>,
    ) {
        let wanted = sort::map(places.filter_map(|place| self.locate(place)));
        self.disarm(tracee, |address| !wanted.contains_key(&address));
        self.arm(tracee, wanted);
    }
}

/// Drawn stalls.
impl Breakpoints {
    /// Arms a sample of each new module. In a new epoch, also replaces the spent breakpoints.
    pub(crate) fn renew(&mut self, tracee: &Tracee, executable: &str, odds: &mut Odds) {
        let is_new_epoch = std::mem::replace(&mut self.epoch, odds.epoch) != odds.epoch;
        if self.is_current && !is_new_epoch {
            return;
        }

        let mut samples = Vec::new();
        if is_new_epoch {
            samples
                .extend(self.spent.extract_if(.., |spent| spent.group.kind == PointKind::Dispatch));
            for _ in 0..SUCCESSORS_PER_EPOCH.min(self.spent.len()) {
                let spent = self.spent.swap_remove(odds.draw_index(self.spent.len()));
                samples.push(self.successor(spent, odds));
            }
            for module in &self.modules {
                draw_samples(module, FRESH_PER_EPOCH, odds, &mut samples);
            }
        }

        // Generated code may appear without a call that stops.
        if !self.is_current || !self.generated.is_empty() || self.epoch.is_power_of_two() {
            for module in self.read_code(tracee, executable, odds.strategy.has_runtime) {
                draw_samples(&module, usize::MAX, odds, &mut samples);
            }
        }

        if odds.strategy.prefers_managed_code && self.is_managed() {
            samples.retain(|sample| sample.group.kind == PointKind::Dispatch);
            self.keep_only_dispatches(tracee);
        }
        if is_new_epoch || !samples.is_empty() {
            self.arm_batch(tracee, samples, odds);
        }
    }

    /// Returns whether the process has an interpreter or generated code.
    pub(crate) fn is_managed(&self) -> bool {
        let dispatches = Group { is_runtime: false, kind: PointKind::Dispatch };
        !self.generated.is_empty()
            || self.modules.iter().any(|module| !module.analysis.points(dispatches).is_empty())
    }

    fn keep_only_dispatches(&mut self, tracee: &Tracee) {
        let others =
            self.drawn.iter().filter(|(_, breakpoint)| breakpoint.kind() != PointKind::Dispatch);
        let others = sort::set(others.map(|(address, _)| *address));
        self.disarm(tracee, |address| others.contains(&address));
    }

    /// Returns a point near a spent one, or else that itself.
    fn successor(&self, spent: Sample, odds: &mut Odds) -> Sample {
        let index = (spent.index + odds.draw_index(2 * NEIGHBORHOOD)).checked_sub(NEIGHBORHOOD);
        let index = index
            .filter(|index| *index < spent.points().len() && spent.points().len() > SMALL_GROUP);
        let neighbor = index.map(|index| Sample { index, earlier_passes: 0, ..spent.clone() });
        neighbor.filter(|neighbor| !self.drawn.contains_key(&neighbor.address())).unwrap_or(spent)
    }

    fn arm_batch(&mut self, tracee: &Tracee, mut samples: Vec<Sample>, odds: &mut Odds) {
        self.batch += 1;
        samples.sort_by_cached_key(Sample::address);

        let mut instructions = Vec::new();
        for sample in samples {
            let address = sample.address();
            if self.drawn.len() == MAX_BREAKPOINTS
                || self.drawn.contains_key(&address)
                || !sample.module.addresses.contains(&address)
            {
                continue;
            }

            let factor = if sample.points().len() <= SMALL_GROUP && !sample.is_runtime() {
                SMALL_GROUP_FACTOR
            } else {
                1
            };
            let limit = match sample.group.kind {
                PointKind::Dispatch => DISPATCH_LIMIT,
                PointKind::Atomic if odds.strategy.is_dense() => DENSE_ATOMIC_FACTOR * factor,
                PointKind::Plain | PointKind::Atomic => {
                    factor * odds.draw_pass_limit(MAX_LIMIT_DOUBLINGS)
                }
            };
            instructions.push((address, sample.points()[sample.index].first_byte));
            self.drawn.insert(address, Breakpoint { sample, batch: self.batch, passes: 0, limit });
        }
        self.arm(tracee, instructions);
    }

    pub(crate) fn drawn_at(&mut self, address: u64) -> Option<&mut Breakpoint> {
        self.drawn.get_mut(&address)
    }

    /// Removes a breakpoint that has had all its passes.
    pub(crate) fn retire_if_spent(&mut self, tracee: &Tracee, address: u64) {
        let mut spent = self
            .drawn
            .extract_if(address..=address, |_, breakpoint| breakpoint.passes >= breakpoint.limit);
        if let Some((_, breakpoint)) = spent.next()
            && let Some(to) = self.originals.remove(&address)
        {
            tracee.patch(vec![Patch { address, from: INT3, to }]);
            let earlier_passes = breakpoint.sample.earlier_passes + breakpoint.passes;
            self.spent.push(Sample { earlier_passes, ..breakpoint.sample });
        }
    }

    /// Remembers the returns to generated code on a thread's stack, in place of random earlier ones.
    pub(crate) fn learn_returns(&mut self, tracee: &Tracee, odds: &mut Odds) {
        for address in tracee.generated_returns(self.generated.clone()) {
            if self.returns.len() == MAX_RETURNS {
                self.returns.swap_remove(odds.draw_index(MAX_RETURNS));
            }
            self.returns.push(address);
        }
    }
}

/// Adds the seed's share of each group of a module, but at most `max_count` points.
fn draw_samples(module: &Rc<Module>, max_count: usize, odds: &mut Odds, samples: &mut Vec<Sample>) {
    for group in Group::all() {
        let sample = |index| Sample { module: module.clone(), group, index, earlier_passes: 0 };
        let size = module.analysis.points(group).len();
        let count = odds.strategy.sample_size(size, sample(0).is_runtime()).min(max_count);

        // One point of each of `count` equal parts.
        for part in 0..count {
            let indices = part * size / count..(part + 1) * size / count;
            samples.push(sample(indices.start + odds.draw_index(indices.len())));
        }
    }
}
