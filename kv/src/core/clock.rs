//! The clock that issues hybrid logical timestamps, and the guard that keeps a broken wall clock from
//! poisoning keys.
//!
//! Source: Kulkarni et al., "Logical Physical Clocks" (2014). The logical part sits in the low bits
//! of the number here, so that "a little later" is plain addition.

use crate::core::{
    env::{Entry, Env},
    node_map::NodeMap,
    time::{ClockDoubt, Micros, Timestamp},
    types::NodeId,
};

/// Issues timestamps that only grow: past the wall clock, past all that were issued or observed, and
/// past the floor that a former incarnation left in the journal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HybridClock {
    last: Timestamp,
    /// Every timestamp issued or observed is below this, and this is in the journal.
    floor: Timestamp,
    /// The timestamp that the clock started at.
    start: Timestamp,
    /// When the node started, by the monotonic clock.
    began: Micros,
}

impl HybridClock {
    /// How far ahead of need the floor is persisted: ten journal entries a second under load.
    pub const FLOOR_STEP: Micros = Micros(100_000);
    /// A clock that started ahead keeps a node from coordinating writes for this long at most.
    const SETTLES_IN: Micros = Micros(1_000_000);

    /// A clock that starts at the floor that the journal holds, or at zero.
    pub fn recovered(floor: Timestamp) -> Self {
        Self { last: floor, floor, start: floor, began: Micros(0) }
    }

    /// The node starts now.
    pub fn begin(&mut self, uptime: Micros) {
        self.began = uptime;
    }

    /// A timestamp greater than all before it.
    pub fn issue(&mut self, env: &mut impl Env) -> Timestamp {
        self.advance(env.now().max(self.last.successor()), env);
        self.last
    }

    /// The next timestamp after all before it, whatever the wall clock says.
    pub fn issue_next(&mut self, env: &mut impl Env) -> Timestamp {
        self.advance(self.last.successor(), env);
        self.last
    }

    /// Takes note of a timestamp that came from elsewhere: what is issued later is greater.
    pub fn observe(&mut self, seen: Timestamp, env: &mut impl Env) {
        if seen > self.last {
            self.advance(seen, env);
        }
    }

    /// For how long it still matters that this clock started ahead of the wall clock. One that starts at its floor is up to
    /// [`HybridClock::FLOOR_STEP`] ahead, and further if it is restarted again and again.
    ///
    /// A clock that is ahead by more than `SETTLES_IN` was so before the restart, and so were its peers' clocks.
    /// They still coordinate writes, so this node does not wait longer than that.
    pub fn started_ahead_by(&self, env: &impl Env) -> Micros {
        let left = Self::SETTLES_IN.0.saturating_sub(env.uptime().0.saturating_sub(self.began.0));
        Micros(self.start.micros().saturating_sub(env.now().micros()).min(left))
    }

    /// How far this clock is ahead of a wall clock that shows `now`.
    pub(crate) fn lead(&self, now: Timestamp) -> Micros {
        Micros(self.last.micros().saturating_sub(now.micros()))
    }

    /// Whether a timestamp is not later than all that were issued or observed.
    pub fn has_seen(&self, timestamp: Timestamp) -> bool {
        timestamp <= self.last
    }

    fn advance(&mut self, to: Timestamp, env: &mut impl Env) {
        self.last = to;
        if to >= self.floor {
            self.floor = to.plus(Self::FLOOR_STEP);
            env.persist(Entry::ClockFloor(self.floor));
        }
    }
}

/// The clock's judge: compares the wall clock with the peers' and with the monotonic clock.
///
/// A node may coordinate writes while its offset from the median of the measured clocks is at most
/// half of `max_drift`, its wall clock did not jump against its monotonic clock since it was
/// measured, and its hybrid clock did not start too far ahead of it. The other half of the bound covers
/// what this leaves open, an eighth each: the round trip, a jump that is not noticed, the peers' own
/// error, and the start. So no version is further ahead of true time than `max_drift`, as long as one
/// clock at most of those that a node measures is off by more than an eighth of it.
///
/// Where no majority of the measured clocks agrees, the journal breaks the tie. A clock that is behind a time that has
/// provably passed has *regressed*, and is left out of the median. A majority that agrees overrules the journal: then the
/// clocks were ahead before, and have been set right.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClockGuard {
    max_drift: Micros,
    /// Wall clock less monotonic clock when the offsets were measured.
    base: Option<i64>,
    /// Peer's clock less ours, in microseconds.
    offsets: NodeMap<i64>,
    /// When each was measured, by our monotonic clock.
    measured: NodeMap<Micros>,
    /// No offset was measured before this time.
    oldest: Micros,
    /// The last time at which a majority agreed with the wall clock, and how far the hybrid clock was ahead of it then.
    confirmed: Option<(Timestamp, Micros)>,
    /// By how much this node's wall clock was found to have regressed.
    regressed_by: Option<Micros>,
    /// The peers whose clocks have regressed.
    regressed_peers: NodeMap<()>,
}

impl ClockGuard {
    /// A guard that has measured nothing yet. A `max_drift` of zero turns it off.
    pub fn new(max_drift: Micros) -> Self {
        Self {
            max_drift,
            base: None,
            offsets: NodeMap::default(),
            measured: NodeMap::default(),
            oldest: Micros(0),
            confirmed: None,
            regressed_by: None,
            regressed_peers: NodeMap::default(),
        }
    }

    /// Whether this guard measures at all.
    pub fn is_on(&self) -> bool {
        self.max_drift.0 > 0
    }

    fn eighth(&self) -> i64 {
        signed(self.max_drift.0) / 8
    }

    /// Wall clock less monotonic clock: constant but for jumps and drift.
    fn base_now(env: &impl Env) -> i64 {
        signed(env.now().micros()).wrapping_sub(signed(env.uptime().0))
    }

    fn has_jumped(&self, base: i64, env: &impl Env) -> bool {
        base.abs_diff(Self::base_now(env)) > self.eighth().unsigned_abs()
    }

    /// Forgets all measurements when the wall clock jumped since. True: measure again.
    pub fn check_for_jump(&mut self, env: &impl Env) -> bool {
        let jumped = self.base.is_none_or(|was| self.has_jumped(was, env));
        if self.is_on() && jumped {
            self.base = Some(Self::base_now(env));
            self.offsets.clear();
            self.regressed_by = None;
            self.regressed_peers.clear();
        }
        self.is_on() && jumped
    }

    /// A peer answered, `sent` by our monotonic clock being when we asked.
    pub fn measured(&mut self, peer: NodeId, sent: Micros, its: Timestamp, env: &impl Env) {
        let round_trip = env.uptime().0.saturating_sub(sent.0);
        if !self.is_on() || round_trip > self.max_drift.0 / 4 {
            return;
        }
        // What was measured before a jump is forgotten; this is not.
        self.check_for_jump(env);
        let ours = signed(env.now().micros()) - signed(round_trip / 2);
        self.offsets.insert(peer, signed(its.micros()) - ours);
        self.measured.insert(peer, env.uptime());
    }

    /// Compares the measured clocks with the journal. A clock stays regressed until it agrees with others again: running past
    /// the journal's last timestamp does not make it right.
    pub(crate) fn find_regressions(&mut self, peers: usize, clock: &HybridClock, env: &impl Env) {
        // After a jump the offsets are those of another wall clock.
        if !self.is_on() || self.base.is_none_or(|base| self.has_jumped(base, env)) {
            return;
        }
        let now = env.now();
        if self.has_measured(peers) && self.has_majority_near(0) {
            self.confirmed = Some((now, clock.lead(now)));
            self.regressed_by = None;
        }
        // A lead that a majority has overruled proves nothing.
        let (confirmed, lead) = self.confirmed.unwrap_or_default();
        let passed = confirmed.micros().max(clock.last.micros().saturating_sub(lead.0));
        let lag = signed(passed) - signed(now.micros());
        let tolerance = signed(self.regression_tolerance().0);
        if lag > tolerance {
            self.regressed_by = self.regressed_by.max(Some(Micros(lag.unsigned_abs())));
        }
        let has_regressed = |(peer, offset): &(NodeId, i64)| {
            let is_still_behind = *offset < -signed(self.most().0);
            lag.saturating_sub(*offset) > tolerance
                || is_still_behind && self.regressed_peers.get(*peer).is_some()
        };
        let regressed = self.offsets.iter().filter(has_regressed);
        self.regressed_peers = regressed.map(|(peer, _)| (peer, ())).collect();
    }

    /// How far a correct wall clock can be behind a journal: versions may be `max_drift` ahead of true time, the floor a step
    /// ahead of them, and the clock and its measurement are each off by an eighth.
    pub(crate) fn regression_tolerance(&self) -> Micros {
        Micros(self.max_drift.0 + self.max_drift.0 / 4 + HybridClock::FLOOR_STEP.0)
    }

    /// Whether most of the measured clocks, this node's among them, are near the one with this offset.
    fn has_majority_near(&self, offset: i64) -> bool {
        let clocks = self.offsets.values().chain([0]);
        let near = clocks.filter(|other| other.abs_diff(offset) <= self.most().0);
        2 * near.count() > self.offsets.len() + 1
    }

    /// Drops what was measured long ago of those who do not answer any more, where the others are enough: clocks drift apart,
    /// and together with an old measurement the own clock would seem right.
    pub fn forget_old(&mut self, peers: usize, uptime: Micros) {
        let is_old = |at: &Micros| uptime.0.saturating_sub(at.0) > Self::OLD.0;
        if !is_old(&self.oldest) {
            return;
        }
        let old = self.measured.iter().filter(|(_, at)| is_old(at)).map(|(node, _)| node);
        for node in old.collect::<Vec<_>>() {
            let Some(offset) = self.offsets.remove(node) else { continue };
            if !self.has_measured(peers) {
                self.offsets.insert(node, offset);
                return;
            }
        }
        self.oldest = self.measured.values().filter(|at| !is_old(at)).min().unwrap_or(uptime);
    }

    /// In a large ring each clock is asked for every 17 seconds.
    const OLD: Micros = Micros::from_millis(60_000);

    /// Whether writes may be coordinated with these many other members and this hybrid clock; else why not.
    pub fn judge(
        &self,
        peers: usize,
        clock: &HybridClock,
        env: &impl Env,
    ) -> Result<(), ClockDoubt> {
        if !self.is_on() {
            return Ok(());
        }
        let ahead = clock.started_ahead_by(env);
        if ahead.0 > self.max_drift.0 / 8 {
            return Err(ClockDoubt::StartedAhead(ahead));
        }
        if peers == 0 {
            return Ok(());
        }
        if !self.has_measured(peers) {
            return Err(ClockDoubt::NotCompared);
        }
        let most = self.most();
        // If all clocks are near, so is their median: it need not be found for each write.
        if self.offsets.values().all(|offset| offset.unsigned_abs() <= most.0) {
            return Ok(());
        }
        let ahead_us = self.ahead_us();
        match ahead_us.unsigned_abs() <= most.0 {
            true => Ok(()),
            false => Err(ClockDoubt::Off { ahead_us, most }),
        }
    }

    /// Whether a record that somebody else issued may be stored: not if it is further ahead of this clock than
    /// clocks may be.
    pub fn judge_record(&self, issued: Timestamp, env: &impl Env) -> Result<(), ClockDoubt> {
        let ahead = Micros(issued.micros().saturating_sub(env.now().micros()));
        match self.is_on() && ahead > self.most() {
            true => Err(ClockDoubt::RecordAhead(ahead)),
            false => Ok(()),
        }
    }

    /// How far from the median a clock may be, so that writes are coordinated by it.
    pub fn most(&self) -> Micros {
        Micros(4 * self.eighth().unsigned_abs())
    }

    /// How far ahead of the median of the clocks that were measured, its own among them, this node's
    /// clock is, in microseconds. Unless a majority agrees, clocks that have regressed are left out; if all have, the
    /// journal takes the median's place.
    pub fn ahead_us(&self) -> i64 {
        let median = lower_median(self.offsets.values().chain([0])).unwrap_or(0);
        if self.has_majority_near(median) {
            return -median;
        }
        let peers =
            self.offsets.iter().filter(|(peer, _)| self.regressed_peers.get(*peer).is_none());
        let own = self.regressed_by.is_none().then_some(0);
        let median = lower_median(peers.map(|(_, offset)| offset).chain(own));
        -median.unwrap_or_else(|| signed(self.regressed_by.unwrap_or_default().0))
    }

    /// The clocks that were measured: how far ahead of this node's each is, in microseconds.
    pub fn offsets(&self) -> &NodeMap<i64> {
        &self.offsets
    }

    /// Whether the clocks of enough of these many other members were measured: with more than half of a
    /// small ring, our own clock among them, the median is that of a clock of the sane majority.
    pub fn has_measured(&self, peers: usize) -> bool {
        let enough = if peers == 0 { 1 } else { (peers.div_ceil(2) + 1).min(Self::ENOUGH) };
        !self.is_on() || self.offsets.len() + 1 >= enough
    }

    /// In large rings this many clocks decide, the own one included.
    const ENOUGH: usize = 7;

    /// Drops what was measured of nodes that left.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.offsets.retain(|node, _| is_member(node));
        self.measured.retain(|node, _| is_member(node));
    }
}

/// Of two clocks, the one that is ahead is suspected.
fn lower_median(offsets: impl Iterator<Item = i64>) -> Option<i64> {
    let mut offsets: Vec<i64> = offsets.collect();
    offsets.sort_unstable();
    offsets.get(offsets.len().checked_sub(1)? / 2).copied()
}

fn signed(micros: u64) -> i64 {
    i64::try_from(micros).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::env::{
        Clients, Clock, Journal, Network, Note, Progress, Reply, ShardTimer, Timers, Trace,
    };
    use crate::core::{
        message::Message,
        types::{Epoch, RequestId},
    };

    /// Two clocks, and what was persisted.
    #[derive(Default)]
    struct Watch {
        wall: u64,
        uptime: u64,
        floors: Vec<Timestamp>,
    }

    impl Watch {
        fn pass(&mut self, micros: u64) {
            self.wall += micros;
            self.uptime += micros;
        }
    }

    impl Clock for Watch {
        fn now(&self) -> Timestamp {
            Timestamp::from_micros(self.wall)
        }

        fn uptime(&self) -> Micros {
            Micros(self.uptime)
        }
    }

    impl Timers<ShardTimer> for Watch {
        fn set_timer(&mut self, _timer: ShardTimer, _after: Micros) {}
    }

    impl Network for Watch {
        fn send(&mut self, _to: NodeId, _message: Message) {}
    }

    impl Journal for Watch {
        fn persist(&mut self, entry: Entry) {
            if let Entry::ClockFloor(floor) = entry {
                self.floors.push(floor);
            }
        }
    }

    impl Clients for Watch {
        fn reply(&mut self, _request: RequestId, _reply: Reply) {}
    }

    impl Trace for Watch {
        fn note(&mut self, _note: Note) {}
    }

    impl Progress for Watch {
        fn synced(&mut self, _epoch: Epoch) {}
    }

    #[test]
    fn timestamps_grow_when_the_wall_clock_stands_still_or_runs_back() {
        let mut watch = Watch { wall: 1_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        let first = clock.issue(&mut watch);
        let second = clock.issue(&mut watch);
        watch.wall = 10;
        let third = clock.issue(&mut watch);
        assert!(first < second && second < third);
        clock.observe(Timestamp::from_micros(5_000), &mut watch);
        assert!(clock.issue(&mut watch) > Timestamp::from_micros(5_000));
    }

    #[test]
    fn every_timestamp_is_below_a_persisted_floor_and_a_restart_begins_above_all() {
        let mut watch = Watch { wall: 1_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        for _ in 0..1_000 {
            watch.pass(7_919);
            let issued = clock.issue(&mut watch);
            assert!(issued < *watch.floors.last().unwrap());
        }
        assert!(watch.floors.len() < 100, "{} floors", watch.floors.len());
        let last = clock.issue(&mut watch);
        let mut again = HybridClock::recovered(*watch.floors.last().unwrap());
        watch.wall = 0;
        assert!(again.issue(&mut watch) > last);
    }

    #[test]
    fn a_timestamp_at_the_floor_moves_the_floor() {
        let mut watch = Watch { wall: 1_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.issue(&mut watch);
        let floor = watch.floors[0];
        clock.observe(floor, &mut watch);
        assert!(*watch.floors.last().unwrap() > floor);
    }

    #[test]
    fn a_logical_part_that_is_full_carries_into_the_next_microsecond() {
        let mut watch = Watch { wall: 1_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.observe(Timestamp(Timestamp::from_micros(1_000).0 + 1_022), &mut watch);
        let mut issued = vec![clock.issue(&mut watch), clock.issue(&mut watch)];
        // The wall clock comes to the microsecond that is in use already.
        watch.pass(1);
        issued.push(clock.issue(&mut watch));
        let shown: Vec<String> = issued.iter().map(Timestamp::to_string).collect();
        assert_eq!(shown, ["1000.1023", "1001.0", "1001.1"]);
    }

    #[test]
    fn a_logical_part_that_carries_up_to_the_floor_moves_the_floor() {
        let mut watch = Watch { wall: 1_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.issue(&mut watch);
        let floor = watch.floors[0];
        clock.observe(Timestamp(floor.0 - 1), &mut watch);
        assert_eq!(watch.floors, [floor]);
        assert_eq!(clock.issue_next(&mut watch), floor);
        assert_eq!(watch.floors, [floor, floor.plus(HybridClock::FLOOR_STEP)]);
    }

    const DRIFT: Micros = Micros(800_000);

    /// A guard that measured these clocks, in microseconds ahead of its own.
    fn guard(watch: &Watch, clocks: &[i64]) -> ClockGuard {
        let mut guard = ClockGuard::new(DRIFT);
        guard.check_for_jump(watch);
        for (peer, ahead) in (1..).zip(clocks) {
            let theirs = watch.wall.checked_add_signed(*ahead).unwrap();
            let sent = watch.uptime();
            guard.measured(NodeId(peer), sent, Timestamp::from_micros(theirs), watch);
        }
        guard
    }

    #[test]
    fn a_clock_that_most_others_contradict_may_not_coordinate_writes() {
        let watch = Watch { wall: 10_000_000, ..Watch::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let allows =
            |clocks: &[i64], peers| guard(&watch, clocks).judge(peers, &clock, &watch).is_ok();
        assert!(allows(&[0, 0], 2));
        assert!(allows(&[5_000_000, 0], 2), "one other clock is wrong");
        assert!(!allows(&[-5_000_000, -5_000_000], 2), "this clock is ahead");
        assert!(!allows(&[5_000_000, 5_000_000], 2), "this clock is behind");
        assert!(!allows(&[-5_000_000], 1), "of two, the one that is ahead is suspected");
        assert!(allows(&[5_000_000], 1));
        assert!(!allows(&[], 2), "nothing was measured");
        assert!(!allows(&[0], 4), "too few were measured");
        assert!(allows(&[], 0), "nobody is there to be asked");
    }

    const NOW: u64 = 100_000_000_000;
    const HOUR: i64 = 3_600_000_000;

    /// A node of three that restarted a while ago. All times are relative to its wall clock.
    struct Restarted {
        watch: Watch,
        clock: HybridClock,
        guard: ClockGuard,
    }

    impl Restarted {
        fn new(journal: i64) -> Self {
            let watch = Watch { wall: NOW, uptime: 2_000_000, ..Watch::default() };
            let floor = Timestamp::from_micros(NOW.checked_add_signed(journal).unwrap());
            Self { watch, clock: HybridClock::recovered(floor), guard: ClockGuard::new(DRIFT) }
        }

        /// Measures the peers' clocks, and returns whether the node accepts writes.
        fn accepts(&mut self, clocks: &[i64]) -> bool {
            let Self { watch, clock, guard } = self;
            for (peer, ahead) in (1..).zip(clocks) {
                let theirs = Timestamp::from_micros(watch.wall.checked_add_signed(*ahead).unwrap());
                guard.measured(NodeId(peer), watch.uptime(), theirs, watch);
                guard.find_regressions(2, clock, watch);
            }
            guard.judge(2, clock, watch).is_ok()
        }
    }

    #[test]
    fn journal_breaks_the_tie_against_the_clock_behind_it() {
        let accepts = |journal, clocks: &[i64]| Restarted::new(journal).accepts(clocks);
        assert!(!accepts(HOUR - 60_000_000, &[HOUR]), "this clock fell back");
        assert!(accepts(-60_000_000, &[-HOUR]), "the peer's clock fell back");
        assert!(!accepts(2 * HOUR, &[HOUR]) && !accepts(HOUR, &[-HOUR]), "both fell back");
        assert!(!accepts(HOUR, &[-HOUR, HOUR]), "the median fell back");
        assert!(accepts(0, &[-HOUR, -2 * HOUR]), "both peers fell back, to different times");
        assert!(!accepts(-HOUR, &[-HOUR]), "this clock is ahead");
        assert!(accepts(900_000, &[HOUR]), "a journal may be ahead by the drift bound and a step");
    }

    #[test]
    fn agreeing_majority_overrules_a_journal_that_is_ahead() {
        assert!(Restarted::new(HOUR).accepts(&[0]));
        assert!(Restarted::new(HOUR).accepts(&[HOUR, 0]));
        assert!(!Restarted::new(0).accepts(&[-HOUR, -HOUR]), "this clock is still ahead");
        let mut node = Restarted::new(HOUR);
        assert!(node.accepts(&[0]));
        assert!(
            node.accepts(&[2 * HOUR]),
            "the overruled journal supports no clock that jumps ahead"
        );
    }

    #[test]
    fn regressed_clock_stays_distrusted_after_it_passes_the_journal() {
        let (mut behind, mut correct) = (Restarted::new(10_000_000), Restarted::new(0));
        for _ in 0..2 {
            assert!(!behind.accepts(&[10_000_000]) && correct.accepts(&[-10_000_000]));
            behind.watch.pass(60_000_000);
            correct.watch.pass(60_000_000);
        }
        behind.watch.wall += 10_000_000;
        assert!(behind.accepts(&[0]) && correct.accepts(&[0]));
        assert!(!correct.accepts(&[-1_000_000]), "the verdict on the peer is lifted");
    }

    #[test]
    fn clock_that_falls_back_at_runtime_loses_the_tie() {
        let (mut behind, mut correct) = (Restarted::new(-2 * HOUR), Restarted::new(-2 * HOUR));
        assert!(behind.accepts(&[0]) && correct.accepts(&[0]));
        behind.watch.wall -= HOUR.unsigned_abs();
        assert!(!behind.accepts(&[HOUR]) && correct.accepts(&[-HOUR]));
    }

    #[test]
    fn who_is_refused_is_told_how_far_the_clock_is_off() {
        let watch = Watch { wall: 10_000_000_000, ..Watch::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let why = |clocks: &[i64]| {
            guard(&watch, clocks).judge(2, &clock, &watch).unwrap_err().to_string()
        };
        let ahead = why(&[-3_600_000_000, -3_600_000_000]);
        assert!(
            ahead.contains("off by 3600.0 s, ahead of its peers' (more than 0.4 s)"),
            "{ahead}"
        );
        let behind = why(&[5_012_345, 5_012_345]);
        assert!(behind.contains("off by 5.012 s, behind its peers'"), "{behind}");
        assert!(why(&[]).contains("not compared"), "{}", why(&[]));
    }

    #[test]
    fn a_jump_of_the_wall_clock_voids_what_was_measured_and_a_pause_does_not() {
        let mut watch = Watch { wall: 10_000_000, ..Watch::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let mut guard = guard(&watch, &[0, 0]);
        watch.pass(60_000_000);
        assert!(!guard.check_for_jump(&watch));
        watch.wall += 5_000_000;
        assert!(guard.check_for_jump(&watch));
        assert_eq!(guard.judge(2, &clock, &watch), Err(ClockDoubt::NotCompared));
    }

    #[test]
    fn a_measurement_that_took_too_long_says_nothing() {
        let mut watch = Watch { wall: 10_000_000, ..Watch::default() };
        let mut guard = guard(&watch, &[]);
        let sent = watch.uptime();
        watch.pass(DRIFT.0 / 4 + 1);
        guard.measured(NodeId(1), sent, watch.now(), &watch);
        assert!(!guard.has_measured(1));
    }

    proptest! {
        #![proptest_config(crate::core::proptest_config::usual())]

        #[test]
        fn an_offset_is_wrong_by_half_of_the_round_trip_at_most(
            there in 0..DRIFT.0 / 8, back in 0..DRIFT.0 / 8, ahead in -5_000_000..5_000_000_i64,
        ) {
            let mut watch = Watch { wall: 10_000_000, ..Watch::default() };
            let mut guard = guard(&watch, &[]);
            let sent = watch.uptime();
            watch.pass(there);
            let theirs = watch.wall.checked_add_signed(ahead).unwrap();
            watch.pass(back);
            guard.measured(NodeId(1), sent, Timestamp::from_micros(theirs), &watch);
            let wrong = guard.offsets().get(NodeId(1)).unwrap().abs_diff(ahead);
            prop_assert!(wrong <= (there + back).div_ceil(2), "wrong by {wrong} us");
        }
    }

    #[test]
    fn a_clock_that_starts_far_ahead_waits() {
        let mut watch = Watch { wall: 10_000_000, ..Watch::default() };
        let clock = HybridClock::recovered(Timestamp::from_micros(10_500_000));
        let guard = ClockGuard::new(DRIFT);
        let ahead = ClockDoubt::StartedAhead(Micros(500_000));
        assert_eq!(guard.judge(0, &clock, &watch), Err(ahead));
        watch.pass(400_000);
        assert_eq!(guard.judge(0, &clock, &watch), Ok(()));
    }

    /// Found in review: after all clocks had been an hour ahead, a node that was restarted refused writes for an hour, and
    /// those that were not went on.
    #[test]
    fn a_clock_that_started_an_hour_ahead_is_trusted_after_one_second() {
        let mut watch = Watch { wall: 10_000_000, uptime: 7_000_000, ..Watch::default() };
        let mut clock = HybridClock::recovered(Timestamp::from_micros(3_610_000_000));
        clock.begin(watch.uptime());
        let guard = ClockGuard::new(DRIFT);
        let ahead = ClockDoubt::StartedAhead(HybridClock::SETTLES_IN);
        assert_eq!(guard.judge(0, &clock, &watch), Err(ahead));
        watch.pass(HybridClock::SETTLES_IN.0);
        assert_eq!(guard.judge(0, &clock, &watch), Ok(()));
    }

    /// Found in review: with a member that was down for long, a clock that ran away seemed right.
    #[test]
    fn what_was_measured_long_ago_does_not_count_where_there_is_something_newer() {
        let mut guard = ClockGuard::new(Micros(80_000));
        let mut watch = Watch { wall: 1_000_000, uptime: 1_000_000, floors: Vec::new() };
        for peer in [2, 3] {
            guard.measured(NodeId(peer), Micros(1_000_000), watch.now(), &watch);
        }
        watch.pass(98_000_000);
        let behind = Timestamp::from_micros(watch.wall - 70_000);
        guard.measured(NodeId(2), Micros(watch.uptime), behind, &watch);
        assert_eq!(guard.ahead_us(), 0);
        guard.forget_old(2, Micros(watch.uptime));
        assert_eq!(guard.ahead_us(), 70_000);
        watch.pass(98_000_000);
        guard.forget_old(2, Micros(watch.uptime));
        assert!(guard.has_measured(2), "what is old is better than nothing");
    }

    #[test]
    fn measurements_are_forgotten_one_after_the_other_as_they_get_old() {
        let mut guard = ClockGuard::new(Micros(80_000));
        let mut watch = Watch { wall: 1_000_000, uptime: 1_000_000, floors: Vec::new() };
        for peer in 2..10 {
            guard.measured(NodeId(peer), Micros(watch.uptime), watch.now(), &watch);
            guard.forget_old(2, Micros(watch.uptime));
            let young = (2..=peer).filter(|other| peer - other <= 2).map(NodeId);
            assert!(guard.offsets().keys().eq(young), "{:?}", guard.offsets());
            watch.pass(ClockGuard::OLD.0 / 2);
        }
    }
}
