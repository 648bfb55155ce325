//! Random sessions of steps, breakpoints, watchpoints and reversals in `walk.c`.
//!
//! A first session lists the moments of `work`, with a breakpoint at each instruction. That list predicts where each later movement lands.
//! A moment is recognized by its thread, its instruction, the loop's counter and the shared variable, and so not by the engine's name for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use harness::Random;

use super::{
    hash_after, instructions, last_access,
    remote::{R15, RIP, Remote, word},
    with_program,
};
use crate::front::{command::Directory, debugging::assert_contains, races::run_tool};

const THREADS: [u64; 2] = [1000, 1001];
/// The lap in which the second thread stalls before its write.
const STALLED_LAP: u64 = 2;
const ACTIONS_PER_SESSION: usize = 30;
const SESSION: &str = "exec --gdb=0 --stalls stalls -- ./walk";

/// The state before an instruction of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    thread: u64,
    instruction: u64,
    lap: u64,
    shared: u64,
}

struct Reference {
    /// The first and the last are the limits of the history, outside `work`.
    moments: Vec<Moment>,
    /// The stalled thread is twice before the same instruction: as its stall begins, and as it ends. Only the first is an arrival.
    stall: Range<usize>,
    shared_address: u64,
    hash: String,
}

/// Returns the moment of the thread that a stop names.
fn observe(remote: &mut Remote, stop: &str, shared_address: u64) -> Moment {
    let (_, rest) = stop.split_once("thread:").expect(stop);
    let thread = u64::from_str_radix(rest.split(';').next().unwrap(), 16).unwrap();

    let registers = remote.registers(thread);
    let shared = word(&remote.request(&format!("m{shared_address:x},8")), 0);
    Moment { thread, instruction: word(&registers, RIP), lap: word(&registers, R15), shared }
}

impl Reference {
    fn record(directory: &Directory) -> Self {
        let write = last_access(directory, "walk", "work", "shared");
        let stall = format!("thread=1 module=walk offset={write:#x} pass={STALLED_LAP} us=100");
        directory.write("stalls", format!("seed = 0\nstalls = ['{stall}']"));
        let plain = directory.run("exec -v --stalls stalls -- ./walk").exits_with(0).stderr;

        let symbols = run_tool(directory, "objdump --syms walk");
        let symbol = symbols.lines().find(|line| line.ends_with(" shared")).unwrap();
        let shared_address = u64::from_str_radix(&symbol[..16], 16).unwrap();

        let mut remote = Remote::connect(directory.command(SESSION));
        let mut stop = remote.request("bc");
        let mut moments = vec![observe(&mut remote, &stop, shared_address)];
        for (address, _) in instructions(directory, "walk", "work") {
            assert_eq!(remote.request(&format!("Z0,{address:x},1")), "OK");
        }
        while !stop.contains("replaylog:end") {
            stop = remote.request("vCont;c");
            moments.push(observe(&mut remote, &stop, shared_address));
        }
        assert_eq!(BTreeSet::from_iter(&moments).len(), moments.len(), "{moments:#x?}");

        let is_stalled = |moment: &Moment| {
            (moment.thread, moment.instruction, moment.lap) == (THREADS[1], write, STALLED_LAP)
        };
        let start = moments.iter().position(is_stalled).unwrap();
        let end = (start + 1..).find(|index| moments[*index].thread == THREADS[1]).unwrap();
        let shared = moments[end - 1].shared;
        assert_ne!(shared, moments[start].shared, "the other thread writes during the stall");
        moments.insert(end, Moment { shared, ..moments[start] });

        let hash = hash_after(&plain, "has the hash ").to_owned();
        Self { moments, stall: start..end, shared_address, hash }
    }

    fn last(&self) -> usize {
        self.moments.len() - 1
    }

    fn is_written_after(&self, index: usize) -> bool {
        self.moments[index].shared != self.moments[index + 1].shared
    }

    /// Returns the moment of `work` after the next instruction of a moment's thread.
    fn successor(&self, index: usize) -> Option<usize> {
        let thread = self.moments[index].thread;
        let mut later = (index + 1..self.last()).filter(|later| *later != self.stall.end);
        later.find(|later| self.moments[*later].thread == thread).filter(|_| index > 0)
    }

    /// Returns the moment of `work` before the latest instruction of a moment's thread.
    fn predecessor(&self, index: usize) -> Option<usize> {
        let thread = self.moments[index].thread;
        let mut earlier = (1..index).filter(|earlier| *earlier != self.stall.start);
        earlier
            .rfind(|earlier| self.moments[*earlier].thread == thread)
            .filter(|_| index < self.last())
    }
}

/// The registers of all threads at each visited moment, and the number of its visits.
type Visits = BTreeMap<usize, (Vec<String>, usize)>;

struct Walk<'a> {
    reference: &'a Reference,
    visits: &'a mut Visits,
    remote: Remote,
    /// An index among the moments.
    position: usize,
    breakpoints: BTreeSet<u64>,
    is_watching: bool,
    /// The seed and the requests so far, for a failure's message.
    log: String,
}

impl Walk<'_> {
    fn request(&mut self, packet: &str) -> String {
        let reply = self.remote.request(packet);
        self.log += &format!("\nat {}: {packet} => {reply}", self.position);
        reply
    }

    fn has_breakpoint(&self, index: usize) -> bool {
        let instruction = self.reference.moments[index].instruction;
        index != self.reference.stall.end && self.breakpoints.contains(&instruction)
    }

    fn toggle_breakpoint(&mut self, address: u64) {
        let is_new = self.breakpoints.insert(address);
        if !is_new {
            self.breakpoints.remove(&address);
        }
        let command = if is_new { 'Z' } else { 'z' };
        assert_eq!(self.request(&format!("{command}0,{address:x},1")), "OK");
    }

    fn toggle_watchpoint(&mut self) {
        self.is_watching = !self.is_watching;
        let command = if self.is_watching { 'Z' } else { 'z' };
        let address = self.reference.shared_address;
        assert_eq!(self.request(&format!("{command}2,{address:x},8")), "OK");
    }

    /// Makes a movement, and asserts that it lands at a moment, with the registers of all earlier visits.
    fn go(&mut self, packet: &str, goal: usize) {
        let stop = self.request(packet);
        let registers = Vec::from(THREADS.map(|thread| self.remote.registers(thread)));
        let moment = observe(&mut self.remote, &stop, self.reference.shared_address);

        let found = self.reference.moments.iter().position(|own| *own == moment);
        let context = format!("{}\nexpected {goal}, found {found:?}", self.log);
        assert_eq!(moment, self.reference.moments[goal], "{context}\n{}", self.remote.console);
        self.position = goal;

        let (first, count) = self.visits.entry(goal).or_insert_with(|| (registers.clone(), 0));
        assert_eq!(*first, registers, "{context}");
        *count += 1;
    }

    /// Goes forward to the first trap, but no further than `limit`.
    fn advance(&mut self, packet: &str, limit: usize) {
        let is_trap = |index: &usize| {
            self.has_breakpoint(*index)
                || self.is_watching && self.reference.is_written_after(index - 1)
        };
        let goal = (self.position + 1..limit).find(is_trap).unwrap_or(limit);
        self.go(packet, goal);
    }

    fn resume(&mut self) {
        self.advance("vCont;c", self.reference.last());
    }

    fn reverse(&mut self) {
        let is_trap = |index: &usize| {
            self.has_breakpoint(*index)
                || self.is_watching && self.reference.is_written_after(*index)
        };
        let goal = (1..self.position).rfind(is_trap).unwrap_or(0);
        self.go("bc", goal);
    }

    fn step(&mut self) {
        if let Some(goal) = self.reference.successor(self.position) {
            let thread = self.reference.moments[self.position].thread;
            self.advance(&format!("vCont;s:{thread:x};c"), goal);
        }
    }

    fn step_back(&mut self) {
        if let Some(goal) = self.reference.predecessor(self.position) {
            self.go("bs", goal);
        }
    }

    /// Steps forward and back, and asserts that the thread has its registers again.
    fn step_and_return(&mut self) {
        let thread = self.reference.moments[self.position].thread;
        let successor = self.reference.successor(self.position);
        let before = self.remote.registers(thread);

        self.step();
        if successor == Some(self.position) {
            self.step_back();
            assert_eq!(self.remote.registers(thread), before, "{}", self.log);
        }
    }

    fn act(&mut self, random: &mut Random) {
        match random.random_range(0..12) {
            0 | 1 => {
                let index = random.random_range(1..self.reference.last());
                self.toggle_breakpoint(self.reference.moments[index].instruction);
            }
            2 => self.toggle_watchpoint(),
            3 | 4 => self.resume(),
            5 | 6 => self.reverse(),
            7 | 8 => self.step(),
            9 | 10 => self.step_back(),
            _ => self.step_and_return(),
        }
    }

    fn finish(mut self) {
        for address in self.breakpoints.clone() {
            self.toggle_breakpoint(address);
        }
        if self.is_watching {
            self.toggle_watchpoint();
        }
        self.resume();

        let ending = format!("The hash of the run is {}", self.reference.hash);
        assert_contains(&self.remote.console, &[&ending]);
        assert!(!self.remote.console.contains("error"), "{}\n{}", self.log, self.remote.console);
        assert_eq!(self.remote.hang_up(), (0, String::new()));
    }
}

fn assert_walks_agree(seeds: Range<u64>, min_revisited_percent: usize) {
    let Some(directory) = with_program("walk.c", "cc -g -no-pie -pthread walk.c -o walk") else {
        return;
    };
    let reference = Reference::record(&directory);

    let mut visits = Visits::new();
    for seed in seeds {
        let mut walk = Walk {
            reference: &reference,
            visits: &mut visits,
            remote: Remote::connect(directory.command(SESSION)),
            position: reference.stall.start,
            breakpoints: BTreeSet::new(),
            is_watching: false,
            log: format!("seed {seed}, with the stall at {:?}", reference.stall),
        };
        walk.go("?", reference.stall.start);

        let mut random = Random::new(seed, "walk");
        for _ in 0..ACTIONS_PER_SESSION {
            walk.act(&mut random);
        }
        walk.finish();
    }

    let revisited = visits.values().filter(|(_, count)| *count > 1).count();
    let moments = reference.moments.len();
    assert!(100 * revisited >= min_revisited_percent * moments, "{revisited} of {moments}");
}

#[test]
fn random_sessions_land_where_the_reference_predicts() {
    assert_walks_agree(0..20, 20);
}

#[test]
#[ignore = "has 200 sessions; run by `cargo verify --long`"]
fn random_sessions_revisit_most_moments_with_equal_registers() {
    assert_walks_agree(20..220, 80);
}
