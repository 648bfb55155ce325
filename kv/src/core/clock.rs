//! The hybrid logical clock, and the skew guard that keeps a faulty wall clock from writing versions in the future.
//!
//! Source: Kulkarni et al., "Logical Physical Clocks" (2014). Here the logical counter occupies the low bits of the
//! timestamp, so incrementing it is plain addition.

use crate::core::{
    clock_votes::ClockVotes,
    elapsed::ElapsedClock,
    env::{Clock, Entry, Env},
    node_map::NodeMap,
    ring::Ring,
    time::{ClockError, Micros, Timestamp},
    types::NodeId,
};

/// A hybrid logical clock. Its timestamps strictly increase: they are never behind the wall clock, and exceed every
/// timestamp issued or observed, as well as the high-water mark that the previous incarnation journaled.
///
/// If it is further ahead of the wall clock than correct clocks can explain, it has a *lead*, and advances with the
/// monotonic clock instead.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HybridClock {
    last: Timestamp,
    /// The journaled high-water mark. Every timestamp issued or observed is below it.
    floor: Timestamp,
    /// The timestamp at which the clock started.
    start: Timestamp,
    /// The monotonic time at which the node started.
    started_at: Micros,
    /// The latest time that is known to have passed.
    elapsed: ElapsedClock,
    /// The largest distance from the wall clock that is not a lead.
    tolerance: Micros,
}

impl HybridClock {
    /// How far ahead of the latest timestamp the high-water mark is set. This costs ten journal entries a second under
    /// load.
    pub const FLOOR_STEP: Micros = Micros(100_000);
    /// The longest that a node rejects writes because its clock started ahead.
    const MAX_STARTUP_WAIT: Micros = Micros(1_000_000);
    /// The default bound on clock drift.
    const DEFAULT_MAX_DRIFT: Micros = Micros(1_000_000);

    /// Creates a clock that starts at the journal's high-water mark, which is zero for a new journal.
    pub fn recovered(floor: Timestamp) -> Self {
        Self::with_tolerance(floor, regression_tolerance(Self::DEFAULT_MAX_DRIFT))
    }

    /// Like [`HybridClock::recovered`], for a clock that may be `tolerance` ahead without a lead.
    pub(crate) fn with_tolerance(floor: Timestamp, tolerance: Micros) -> Self {
        let elapsed = ElapsedClock::default();
        Self { last: floor, floor, start: floor, started_at: Micros(0), elapsed, tolerance }
    }

    /// Records the monotonic time at which the node starts.
    pub fn begin(&mut self, uptime: Micros) {
        self.started_at = uptime;
        self.elapsed.observe(self.last, uptime);
    }

    /// Issues a timestamp above all earlier ones, and not behind the wall clock.
    pub fn issue(&mut self, env: &mut impl Env) -> Timestamp {
        self.advance(self.time(env).max(self.last.successor()), env);
        self.last
    }

    /// Issues the successor of the latest timestamp, ignoring the wall clock.
    pub fn issue_next(&mut self, env: &mut impl Env) -> Timestamp {
        self.advance(self.last.successor(), env);
        self.last
    }

    /// Observes a timestamp from elsewhere, so that later timestamps exceed it.
    pub fn observe(&mut self, seen: Timestamp, env: &mut impl Env) {
        if seen > self.last {
            self.advance(seen, env);
        }
    }

    /// Takes note of a time that has passed elsewhere. It is not journaled, and matters only if it gives this clock a lead.
    pub(crate) fn observe_time(&mut self, time: Timestamp, env: &impl Clock) {
        self.elapsed.observe(time, env.uptime());
    }

    /// Returns the lead over the wall clock, which is zero unless the clocks have been set back.
    #[inline]
    pub(crate) fn lead(&self, env: &impl Clock) -> Micros {
        let lead = self.elapsed.lead(env);
        if lead > self.tolerance { lead } else { Micros(0) }
    }

    /// Returns the *hybrid time*: the wall clock plus the lead. The age of a version is measured against it.
    #[inline]
    pub(crate) fn time(&self, env: &impl Clock) -> Timestamp {
        env.now().plus(self.lead(env))
    }

    /// Returns how much longer it matters that this clock started ahead of the wall clock. A clock that starts at its
    /// high-water mark is up to [`HybridClock::FLOOR_STEP`] ahead, and further after repeated restarts.
    ///
    /// A lead above `MAX_STARTUP_WAIT` existed before the restart, and the peers' clocks share it. They still
    /// coordinate writes, so this node waits no longer than that.
    pub fn started_ahead_by(&self, env: &impl Clock) -> Micros {
        let remaining = Self::MAX_STARTUP_WAIT
            .0
            .saturating_sub(env.uptime().0.saturating_sub(self.started_at.0));
        Micros(self.start.micros().saturating_sub(env.now().micros()).min(remaining))
    }

    /// Returns the high-water mark at which the clock started.
    pub(crate) fn start(&self) -> Timestamp {
        self.start
    }

    /// Returns how far the latest timestamp is ahead of the wall clock time `now`.
    pub(crate) fn ahead_of(&self, now: Timestamp) -> Micros {
        Micros(self.last.micros().saturating_sub(now.micros()))
    }

    /// Returns whether `timestamp` is at or below the latest one issued or observed.
    pub fn has_seen(&self, timestamp: Timestamp) -> bool {
        timestamp <= self.last
    }

    fn advance(&mut self, to: Timestamp, env: &mut impl Env) {
        self.last = to;
        self.elapsed.observe(to, env.uptime());
        if to >= self.floor {
            self.floor = to.plus(Self::FLOOR_STEP);
            env.persist(Entry::ClockFloor(self.floor));
        }
    }
}

/// The skew guard. Compares the wall clock with the peers' clocks and with the monotonic clock.
///
/// A node may coordinate writes while its offset from a majority of the members' clocks is at most half of `max_drift`,
/// its wall clock has not jumped against its monotonic clock since those measurements, and its hybrid clock did not
/// start too far ahead. The other half of the bound covers four errors of an eighth each: the probe's round trip, an
/// undetected jump, the peers' own error, and the lead after a restart. So no version is more than `max_drift` ahead of
/// true time, provided that most of the clocks are within an eighth of `max_drift` of it. Only the *established* members
/// count: a joining node has no vote, not even on its own clock.
///
/// If no majority agrees, the journal breaks the tie. A clock that is behind a time that has provably passed has
/// *regressed*, and is left out. An agreeing majority overrules the journal: in that case the clocks were ahead earlier,
/// and have been corrected. The winner of a tie may still be wrong, so it may write, but not act on expiry times.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClockGuard {
    max_drift: Micros,
    /// The wall clock minus the monotonic clock, when the offsets were measured.
    base: Option<i64>,
    /// Each peer's clock minus this node's, in microseconds.
    offsets: NodeMap<i64>,
    /// The monotonic time at which each offset was measured.
    measured: NodeMap<Micros>,
    /// A lower bound on the times of the measurements.
    oldest: Micros,
    /// The last time at which a majority agreed with the wall clock, and the hybrid clock's lead at that time.
    confirmed: Option<(Timestamp, Micros)>,
    /// How far this node's wall clock has regressed, if it has.
    regressed_by: Option<Micros>,
    /// The peers whose clocks have regressed.
    regressed_peers: NodeMap<()>,
    /// The peers that are joining. Their clocks are measured for the operator, and have no vote.
    joiners: NodeMap<()>,
    /// Whether this node is an established member, so that its own clock has a vote.
    is_established: bool,
    /// The number of other established members.
    peers: usize,
}

impl ClockGuard {
    /// Creates a guard without measurements. A `max_drift` of zero disables it.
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
            joiners: NodeMap::default(),
            is_established: true,
            peers: 0,
        }
    }

    /// Takes the members that have a vote from a ring, and drops the measurements of nodes that it lacks.
    pub(crate) fn adopt(&mut self, ring: &Ring, me: NodeId) {
        self.retain(|node| ring.has(node));

        let joiners = ring.states().iter().filter(|(_, state)| !state.is_old());
        self.joiners = joiners.map(|(node, _)| (node, ())).collect();
        self.is_established = ring.states().get(me).is_some_and(|state| state.is_old());
        self.peers = ring.old_members() - usize::from(self.is_established);
    }

    /// Iterates over the measured peers that have a vote, with their offsets.
    fn voting_peers(&self) -> impl Iterator<Item = (NodeId, i64)> {
        self.offsets.iter().filter(|(peer, _)| self.joiners.get(*peer).is_none())
    }

    /// Returns the votes, given the number of other established members.
    fn votes(&self, peers: usize, has_own_vote: bool) -> ClockVotes {
        let own = has_own_vote.then_some(0);
        let offsets = self.voting_peers().map(|(_, offset)| offset).chain(own);
        ClockVotes::new(offsets, majority(peers + usize::from(has_own_vote)))
    }

    /// Returns whether the guard is enabled.
    pub fn is_on(&self) -> bool {
        self.max_drift.0 > 0
    }

    fn eighth(&self) -> i64 {
        signed(self.max_drift.0) / 8
    }

    /// Returns the wall clock minus the monotonic clock, which is constant except for jumps and drift.
    fn base_now(env: &impl Clock) -> i64 {
        signed(env.now().micros()).wrapping_sub(signed(env.uptime().0))
    }

    fn has_jumped(&self, base: i64, env: &impl Clock) -> bool {
        base.abs_diff(Self::base_now(env)) > self.eighth().unsigned_abs()
    }

    /// Discards all measurements if the wall clock has jumped since they were taken. Returns whether the caller must
    /// measure again.
    pub fn check_for_jump(&mut self, env: &impl Env) -> bool {
        let jumped = self.base.is_none_or(|base| self.has_jumped(base, env));
        if self.is_on() && jumped {
            self.base = Some(Self::base_now(env));
            self.offsets.clear();
            self.regressed_by = None;
            self.regressed_peers.clear();
        }
        self.is_on() && jumped
    }

    /// Records a peer's response to a clock probe. `sent` is the monotonic time at which the probe was sent.
    pub fn measured(&mut self, peer: NodeId, sent: Micros, peer_time: Timestamp, env: &impl Env) {
        let round_trip = env.uptime().0.saturating_sub(sent.0);
        if !self.is_on() || round_trip > self.max_drift.0 / 4 {
            return;
        }
        // Discard measurements from before a jump now, so that this one survives.
        self.check_for_jump(env);
        let ours = signed(env.now().micros()) - signed(round_trip / 2);
        self.offsets.insert(peer, signed(peer_time.micros()) - ours);
        self.measured.insert(peer, env.uptime());
    }

    /// Compares the measured clocks with the journal. A clock stays regressed until it agrees with the others again:
    /// running past the journal's last timestamp does not make it correct.
    pub(crate) fn find_regressions(&mut self, peers: usize, clock: &HybridClock, env: &impl Env) {
        // After a jump, the offsets are relative to a different wall clock.
        if !self.is_on() || self.base.is_none_or(|base| self.has_jumped(base, env)) {
            return;
        }
        let now = env.now();
        if self.has_majority(peers) {
            self.confirmed = Some((now, clock.ahead_of(now)));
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
            let is_still_behind = *offset < -signed(self.max_offset().0);
            lag.saturating_sub(*offset) > tolerance
                || is_still_behind && self.regressed_peers.get(*peer).is_some()
        };
        let regressed = self.offsets.iter().filter(has_regressed);
        self.regressed_peers = regressed.map(|(peer, _)| (peer, ())).collect();
    }

    /// Returns how far a correct wall clock can be behind a journal.
    pub(crate) fn regression_tolerance(&self) -> Micros {
        regression_tolerance(self.max_drift)
    }

    /// Returns whether a majority of the established members' clocks was near this node's when they were measured.
    pub(crate) fn has_majority(&self, peers: usize) -> bool {
        self.votes(peers, self.is_established).agree_with(0, self.max_offset().0)
    }

    /// Drops old measurements of peers that no longer respond, as long as enough others remain. Clocks drift apart, and
    /// a stale measurement could make this node's clock look correct.
    pub fn drop_stale_measurements(&mut self, peers: usize, uptime: Micros) {
        let is_old = |at: &Micros| uptime.0.saturating_sub(at.0) > Self::MAX_MEASUREMENT_AGE.0;
        if !fires!(MAX_MEASUREMENT_AGE, is_old(&self.oldest)) {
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

    /// The age at which a measurement is stale. In a large ring, each clock is probed every 17 seconds.
    const MAX_MEASUREMENT_AGE: Micros = Micros::from_millis(60_000);

    /// Checks whether this node may coordinate writes, given the number of other established members and its hybrid clock.
    pub fn check_write(
        &self,
        peers: usize,
        clock: &HybridClock,
        env: &impl Clock,
    ) -> Result<(), ClockError> {
        if !self.is_on() {
            return Ok(());
        }
        let ahead = clock.started_ahead_by(env);
        if ahead.0 > self.max_drift.0 / 8 {
            return Err(ClockError::StartedAhead(ahead));
        }
        self.check_offsets(peers, env)
    }

    /// Checks that the measurements of the peers' clocks confirm the wall clock.
    #[inline]
    pub(crate) fn check_offsets(&self, peers: usize, env: &impl Clock) -> Result<(), ClockError> {
        if !self.is_on() || peers == 0 {
            return Ok(());
        }
        // The measurements say nothing about a clock that has jumped since, whether or not the shard has noticed that yet.
        if !self.has_measured(peers) || self.base.is_some_and(|base| self.has_jumped(base, env)) {
            return Err(ClockError::NotCompared);
        }
        let max_offset = self.max_offset();
        if self.are_all_near() {
            return Ok(());
        }
        let ahead_us = self.ahead_of_majority_us(peers, self.is_established);
        if ahead_us.unsigned_abs() <= max_offset.0 {
            Ok(())
        } else {
            Err(ClockError::Off { ahead_us, most: max_offset })
        }
    }

    /// Returns whether every measured clock is near this node's. The votes then need not be counted for each write.
    #[inline]
    fn are_all_near(&self) -> bool {
        let max_offset = self.max_offset();
        self.offsets.values().all(|offset| offset.unsigned_abs() <= max_offset.0)
    }

    /// Checks whether this node may act on an expiry time by its wall clock. A clock that is ahead would discard a value
    /// early, and one that is behind would give it an early expiry time. So beyond what any write needs, most of the
    /// established members' clocks must agree with it.
    #[inline]
    pub(crate) fn check_expiry(
        &self,
        peers: usize,
        clock: &HybridClock,
        env: &impl Clock,
    ) -> Result<(), ClockError> {
        self.check_write(peers, clock, env)?;
        if !self.is_on() || peers == 0 || self.are_all_near() || self.has_majority(peers) {
            Ok(())
        } else {
            Err(ClockError::NotCompared)
        }
    }

    /// Checks whether a read may report a value as expired by the wall clock: most of the established members' clocks must
    /// agree with it.
    pub(crate) fn check_expired_read(&self, env: &impl Clock) -> Result<(), ClockError> {
        self.check_offsets(self.peers, env)?;
        if !self.is_on() || self.peers == 0 || self.has_majority(self.peers) {
            Ok(())
        } else {
            Err(ClockError::NotCompared)
        }
    }

    /// Checks whether a record that was issued elsewhere may be stored. Fails if its timestamp is ahead of the wall
    /// clock by more than the allowed offset.
    pub fn check_record(&self, issued: Timestamp, env: &impl Env) -> Result<(), ClockError> {
        let ahead = Micros(issued.micros().saturating_sub(env.now().micros()));
        if self.is_on() && ahead > self.max_offset() {
            Err(ClockError::RecordAhead(ahead))
        } else {
            Ok(())
        }
    }

    /// Returns the maximum offset from the median at which a node may coordinate writes.
    pub fn max_offset(&self) -> Micros {
        Micros(4 * self.eighth().unsigned_abs())
    }

    /// Returns how far this node's clock is ahead of the median of its own and the established members' measured
    /// clocks, in microseconds. Unless most of them agree, regressed clocks are left out; if all have regressed, the
    /// journal replaces the median.
    pub fn ahead_us(&self) -> i64 {
        let has_own_vote = true;
        self.ahead_of_majority_us(self.voting_peers().count(), has_own_vote)
    }

    /// Like [`Self::ahead_us`], with this number of other established members. A clock that is not measured may be behind, so
    /// it never supports this node's.
    fn ahead_of_majority_us(&self, peers: usize, has_own_vote: bool) -> i64 {
        let max_offset = self.max_offset().0;
        let votes = self.votes(peers, has_own_vote);
        let (Some(median), Some(reached)) = (votes.median(), votes.reached()) else { return 0 };
        if votes.agree_with(median, max_offset) {
            let is_behind = median > signed(max_offset);
            return if is_behind { -median } else { -reached };
        }

        if median.unsigned_abs() <= max_offset && reached < -signed(max_offset) {
            probe!(crate::knobs::reach("clocks: the median was no majority"));
        }

        // No majority agrees. Of the clocks that have not regressed, the earlier ones are believed.
        let own = (has_own_vote && self.regressed_by.is_none()).then_some(0);
        let peers =
            self.voting_peers().filter(|(peer, _)| self.regressed_peers.get(*peer).is_none());
        let remaining = votes.among(peers.map(|(_, offset)| offset).chain(own));
        let believed = remaining.median().min(remaining.reached());
        -believed.unwrap_or_else(|| signed(self.regressed_by.unwrap_or_default().0))
    }

    /// Returns how far each measured clock is ahead of this node's, in microseconds.
    pub fn offsets(&self) -> &NodeMap<i64> {
        &self.offsets
    }

    /// Returns whether the clocks of a majority have been measured, given the number of other established members.
    #[inline]
    pub fn has_measured(&self, peers: usize) -> bool {
        let voting_peers =
            if self.joiners.is_empty() { self.offsets.len() } else { self.voting_peers().count() };
        let own = usize::from(self.is_established);
        !self.is_on() || voting_peers + own >= majority(peers + own)
    }

    /// Drops the measurements of nodes that are no longer members.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.offsets.retain(|node, _| is_member(node));
        self.measured.retain(|node, _| is_member(node));
    }
}

/// Returns how far a correct wall clock can be behind a journal. Versions may be `max_drift` ahead of true time, the
/// high-water mark one step ahead of them, and the clock and its measurement are each off by up to an eighth.
fn regression_tolerance(max_drift: Micros) -> Micros {
    Micros(max_drift.0 + max_drift.0 / 4 + HybridClock::FLOOR_STEP.0)
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

fn signed(micros: u64) -> i64 {
    i64::try_from(micros).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::env::{
        Clients, Clock, Counter, Journal, Network, Progress, Reply, ShardTimer, Timers, Trace,
    };
    use crate::core::{
        message::Message,
        types::{Epoch, RequestId},
    };

    /// A fake environment: a wall clock, a monotonic clock and the journaled high-water marks.
    #[derive(Default)]
    struct FakeEnv {
        wall: u64,
        uptime: u64,
        floors: Vec<Timestamp>,
    }

    impl FakeEnv {
        fn advance(&mut self, micros: u64) {
            self.wall += micros;
            self.uptime += micros;
        }
    }

    impl Clock for FakeEnv {
        fn now(&self) -> Timestamp {
            Timestamp::from_micros(self.wall)
        }

        fn uptime(&self) -> Micros {
            Micros(self.uptime)
        }
    }

    impl Timers<ShardTimer> for FakeEnv {
        fn set_timer(&mut self, _timer: ShardTimer, _after: Micros) {}
    }

    impl Network for FakeEnv {
        fn send(&mut self, _to: NodeId, _message: Message) {}
    }

    impl Journal for FakeEnv {
        fn persist(&mut self, entry: Entry) {
            if let Entry::ClockFloor(floor) = entry {
                self.floors.push(floor);
            }
        }
    }

    impl Clients for FakeEnv {
        fn reply(&mut self, _request: RequestId, _reply: Reply) {}
    }

    impl Trace for FakeEnv {
        fn note(&mut self, _note: Counter) {}
    }

    impl Progress for FakeEnv {
        fn synced(&mut self, _epoch: Epoch) {}
    }

    #[test]
    fn timestamps_increase_when_wall_clock_stalls_or_regresses() {
        let mut env = FakeEnv { wall: 1_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        let first = clock.issue(&mut env);
        let second = clock.issue(&mut env);
        env.wall = 10;
        let third = clock.issue(&mut env);
        assert!(first < second);
        assert!(second < third);
        clock.observe(Timestamp::from_micros(5_000), &mut env);
        assert!(clock.issue(&mut env) > Timestamp::from_micros(5_000));
    }

    #[test]
    fn high_water_mark_covers_all_timestamps_across_restart() {
        let mut env = FakeEnv { wall: 1_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        for _ in 0..1_000 {
            env.advance(7_919);
            let issued = clock.issue(&mut env);
            assert!(issued < *env.floors.last().unwrap());
        }
        assert!(env.floors.len() < 100, "{} floors", env.floors.len());
        let last = clock.issue(&mut env);
        let mut restarted = HybridClock::recovered(*env.floors.last().unwrap());
        env.wall = 0;
        assert!(restarted.issue(&mut env) > last);
    }

    #[test]
    fn observing_the_high_water_mark_advances_it() {
        let mut env = FakeEnv { wall: 1_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.issue(&mut env);
        let floor = env.floors[0];
        clock.observe(floor, &mut env);
        assert!(*env.floors.last().unwrap() > floor);
    }

    #[test]
    fn logical_counter_overflow_carries_into_next_microsecond() {
        let mut env = FakeEnv { wall: 1_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.observe(Timestamp(Timestamp::from_micros(1_000).0 + 1_022), &mut env);
        let mut issued = vec![clock.issue(&mut env), clock.issue(&mut env)];
        // The wall clock reaches the microsecond that is already in use.
        env.advance(1);
        issued.push(clock.issue(&mut env));
        let shown: Vec<String> = issued.iter().map(Timestamp::to_string).collect();
        assert_eq!(shown, ["1000.1023", "1001.0", "1001.1"]);
    }

    #[test]
    fn logical_carry_up_to_high_water_mark_advances_it() {
        let mut env = FakeEnv { wall: 1_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.issue(&mut env);
        let floor = env.floors[0];
        clock.observe(Timestamp(floor.0 - 1), &mut env);
        assert_eq!(env.floors, [floor]);
        assert_eq!(clock.issue_next(&mut env), floor);
        assert_eq!(env.floors, [floor, floor.plus(HybridClock::FLOOR_STEP)]);
    }

    /// Returns a clock that has issued a timestamp an hour ahead, and whose wall clock is now corrected.
    fn corrected() -> (HybridClock, FakeEnv) {
        let mut env = FakeEnv { wall: NOW + HOUR.unsigned_abs(), ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.issue(&mut env);
        env.wall = NOW;
        (clock, env)
    }

    #[test]
    fn lead_advances_with_the_monotonic_clock_until_the_wall_clock_catches_up() {
        let (mut clock, mut env) = corrected();
        let first = clock.issue(&mut env);
        env.advance(8_000_000);
        assert_eq!(clock.issue(&mut env).micros() - first.micros(), 7_000_000);

        env.advance(4 * HOUR.unsigned_abs() - 8_000_000);
        assert_eq!(clock.lead(&env), Micros(HOUR.unsigned_abs() / 2));
        env.advance(4 * HOUR.unsigned_abs());
        assert_eq!(clock.issue(&mut env), env.now());
    }

    #[test]
    fn lead_is_not_set_back_by_a_newer_timestamp_that_arrives_late() {
        let (mut clock, mut env) = corrected();
        let first = clock.issue(&mut env);
        env.advance(8_000_000);
        let time = clock.time(&env);
        clock.observe(first.plus(Micros(1)), &mut env);
        assert_eq!(clock.time(&env), time);
    }

    #[test]
    fn skew_within_the_tolerance_is_no_lead() {
        let mut env = FakeEnv { wall: NOW, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp(0));
        clock.observe(Timestamp::from_micros(NOW + 1_000_000), &mut env);
        assert_eq!(clock.lead(&env), Micros(0));
    }

    const DRIFT: Micros = Micros(800_000);

    /// Returns a guard that has measured these offsets, in microseconds ahead of its own clock.
    fn guard(env: &FakeEnv, clocks: &[i64]) -> ClockGuard {
        let mut guard = ClockGuard::new(DRIFT);
        guard.check_for_jump(env);
        for (peer, ahead) in (1..).zip(clocks) {
            let theirs = env.wall.checked_add_signed(*ahead).unwrap();
            let sent = env.uptime();
            guard.measured(NodeId(peer), sent, Timestamp::from_micros(theirs), env);
        }
        guard
    }

    #[test]
    fn guard_rejects_writes_when_majority_contradicts_clock() {
        let env = FakeEnv { wall: 10_000_000, ..FakeEnv::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let allows =
            |clocks: &[i64], peers| guard(&env, clocks).check_write(peers, &clock, &env).is_ok();
        assert!(allows(&[0, 0], 2));
        assert!(allows(&[5_000_000, 0], 2), "one other clock is wrong");
        assert!(!allows(&[-5_000_000, -5_000_000], 2), "this clock is ahead");
        assert!(!allows(&[5_000_000, 5_000_000], 2), "this clock is behind");
        assert!(!allows(&[-5_000_000], 1), "of two, the one that is ahead is suspected");
        assert!(allows(&[5_000_000], 1));
        assert!(!allows(&[], 2), "nothing was measured");
        assert!(!allows(&[0], 4), "too few were measured");
        assert!(allows(&[], 0), "a single node has no peers to measure");
    }

    #[test]
    fn minority_of_clocks_is_not_trusted_because_it_answers_first() {
        let env = FakeEnv { wall: NOW, ..FakeEnv::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let allows =
            |clocks: &[i64], peers| guard(&env, clocks).check_write(peers, &clock, &env).is_ok();

        assert!(!allows(&[0, -HOUR], 4), "two of five are ahead");
        assert!(!allows(&[0, 0, 0, 0, -HOUR, -HOUR], 14), "five of fifteen are ahead");
        assert!(!allows(&[0; 49], 99), "half of a hundred are no majority");
        assert!(allows(&[0; 50], 99));
        assert!(allows(&[HOUR, HOUR], 4), "a correct clock sees two that are ahead");
    }

    #[test]
    fn tie_that_the_journal_breaks_allows_writes_but_no_expiry() {
        let mut node = Restarted::new(-60_000_000);
        assert!(node.accepts(&[-HOUR]));
        let checked = node.guard.check_expiry(2, &node.clock, &node.env);
        assert_eq!(checked, Err(ClockError::NotCompared));

        assert!(node.accepts(&[-HOUR, 0]));
        assert_eq!(node.guard.check_expiry(2, &node.clock, &node.env), Ok(()));
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// This node's clock is ahead. Any others may be wrong in any way, and any may be measured.
        #[test]
        fn clock_that_is_ahead_is_never_trusted_while_most_are_correct(
            members in 3..20_usize,
            errors in prop::collection::vec(prop::sample::select(vec![HOUR, HOUR, 2 * HOUR, -HOUR]), 8),
            is_measured in prop::collection::vec(any::<bool>(), 20),
        ) {
            let wrong_peers = errors.iter().copied().take((members - 1) / 2 - 1);
            let peers = wrong_peers.chain(std::iter::repeat(0)).take(members - 1);
            let measured = peers.zip(is_measured).filter(|(_, is_measured)| *is_measured);
            let offsets = Vec::from_iter(measured.map(|(error, _)| error - HOUR));

            let env = FakeEnv { wall: NOW, uptime: 2_000_000, ..FakeEnv::default() };
            let clock = HybridClock::recovered(Timestamp::from_micros(NOW - HOUR.unsigned_abs()));
            let mut guard = guard(&env, &offsets);
            guard.find_regressions(members - 1, &clock, &env);
            prop_assert!(guard.check_write(members - 1, &clock, &env).is_err());
        }
    }

    const NOW: u64 = 100_000_000_000;
    const HOUR: i64 = 3_600_000_000;

    /// A node of three that restarted a while ago. All times are relative to its wall clock.
    struct Restarted {
        env: FakeEnv,
        clock: HybridClock,
        guard: ClockGuard,
    }

    impl Restarted {
        fn new(journal: i64) -> Self {
            let env = FakeEnv { wall: NOW, uptime: 2_000_000, ..FakeEnv::default() };
            let floor = Timestamp::from_micros(NOW.checked_add_signed(journal).unwrap());
            Self { env, clock: HybridClock::recovered(floor), guard: ClockGuard::new(DRIFT) }
        }

        /// Measures the peers' clocks, and returns whether the node accepts writes.
        fn accepts(&mut self, clocks: &[i64]) -> bool {
            let Self { env, clock, guard } = self;
            for (peer, ahead) in (1..).zip(clocks) {
                let theirs = Timestamp::from_micros(env.wall.checked_add_signed(*ahead).unwrap());
                guard.measured(NodeId(peer), env.uptime(), theirs, env);
                guard.find_regressions(2, clock, env);
            }
            guard.check_write(2, clock, env).is_ok()
        }
    }

    #[test]
    fn journal_breaks_the_tie_against_the_clock_behind_it() {
        let accepts = |journal, clocks: &[i64]| Restarted::new(journal).accepts(clocks);
        assert!(!accepts(HOUR - 60_000_000, &[HOUR]), "this clock fell back");
        assert!(accepts(-60_000_000, &[-HOUR]), "the peer's clock fell back");
        assert!(!accepts(2 * HOUR, &[HOUR]), "both fell back");
        assert!(!accepts(HOUR, &[-HOUR]), "both fell back");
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
        let mut behind = Restarted::new(10_000_000);
        let mut correct = Restarted::new(0);
        for _ in 0..2 {
            assert!(!behind.accepts(&[10_000_000]));
            assert!(correct.accepts(&[-10_000_000]));
            behind.env.advance(60_000_000);
            correct.env.advance(60_000_000);
        }
        behind.env.wall += 10_000_000;
        assert!(behind.accepts(&[0]));
        assert!(correct.accepts(&[0]));
        assert!(!correct.accepts(&[-1_000_000]), "the verdict on the peer is lifted");
    }

    #[test]
    fn clock_that_falls_back_at_runtime_loses_the_tie() {
        let mut behind = Restarted::new(-2 * HOUR);
        let mut correct = Restarted::new(-2 * HOUR);
        assert!(behind.accepts(&[0]));
        assert!(correct.accepts(&[0]));
        behind.env.wall -= HOUR.unsigned_abs();
        assert!(!behind.accepts(&[HOUR]));
        assert!(correct.accepts(&[-HOUR]));
    }

    #[test]
    fn skew_error_reports_offset_and_direction() {
        let env = FakeEnv { wall: 10_000_000_000, ..FakeEnv::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let error = |clocks: &[i64]| {
            guard(&env, clocks).check_write(2, &clock, &env).unwrap_err().to_string()
        };
        let ahead = error(&[-3_600_000_000, -3_600_000_000]);
        assert!(
            ahead.contains("off by 3600.0 s, ahead of its peers' (more than 0.4 s)"),
            "{ahead}"
        );
        let behind = error(&[5_012_345, 5_012_345]);
        assert!(behind.contains("off by 5.012 s, behind its peers'"), "{behind}");
        assert!(error(&[]).contains("not yet been compared"), "{}", error(&[]));
    }

    #[test]
    fn wall_clock_jump_invalidates_measurements_but_pause_does_not() {
        let mut env = FakeEnv { wall: 10_000_000, ..FakeEnv::default() };
        let clock = HybridClock::recovered(Timestamp(0));
        let mut guard = guard(&env, &[0, 0]);
        env.advance(60_000_000);
        assert!(!guard.check_for_jump(&env));
        env.wall += 5_000_000;
        assert!(guard.check_for_jump(&env));
        assert_eq!(guard.check_write(2, &clock, &env), Err(ClockError::NotCompared));
    }

    #[test]
    fn probe_with_slow_round_trip_is_ignored() {
        let mut env = FakeEnv { wall: 10_000_000, ..FakeEnv::default() };
        let mut guard = guard(&env, &[]);
        let sent = env.uptime();
        env.advance(DRIFT.0 / 4 + 1);
        guard.measured(NodeId(1), sent, env.now(), &env);
        assert!(!guard.has_measured(1));
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        #[test]
        fn offset_error_is_at_most_half_the_round_trip(
            outbound in 0..DRIFT.0 / 8, inbound in 0..DRIFT.0 / 8, ahead in -5_000_000..5_000_000_i64,
        ) {
            let mut env = FakeEnv { wall: 10_000_000, ..FakeEnv::default() };
            let mut guard = guard(&env, &[]);
            let sent = env.uptime();
            env.advance(outbound);
            let theirs = env.wall.checked_add_signed(ahead).unwrap();
            env.advance(inbound);
            guard.measured(NodeId(1), sent, Timestamp::from_micros(theirs), &env);
            let error = guard.offsets().get(NodeId(1)).unwrap().abs_diff(ahead);
            prop_assert!(error <= (outbound + inbound).div_ceil(2), "wrong by {error} us");
        }
    }

    #[test]
    fn guard_rejects_writes_while_restarted_clock_is_ahead() {
        let mut env = FakeEnv { wall: 10_000_000, ..FakeEnv::default() };
        let clock = HybridClock::recovered(Timestamp::from_micros(10_500_000));
        let guard = ClockGuard::new(DRIFT);
        let ahead = ClockError::StartedAhead(Micros(500_000));
        assert_eq!(guard.check_write(0, &clock, &env), Err(ahead));
        env.advance(400_000);
        assert_eq!(guard.check_write(0, &clock, &env), Ok(()));
    }

    /// If all clocks were an hour ahead, a restarted node must not reject writes for an hour while its peers accept
    /// them.
    #[test]
    fn startup_wait_is_capped_at_one_second() {
        let mut env = FakeEnv { wall: 10_000_000, uptime: 7_000_000, ..FakeEnv::default() };
        let mut clock = HybridClock::recovered(Timestamp::from_micros(3_610_000_000));
        clock.begin(env.uptime());
        let guard = ClockGuard::new(DRIFT);
        let ahead = ClockError::StartedAhead(HybridClock::MAX_STARTUP_WAIT);
        assert_eq!(guard.check_write(0, &clock, &env), Err(ahead));
        env.advance(HybridClock::MAX_STARTUP_WAIT.0);
        assert_eq!(guard.check_write(0, &clock, &env), Ok(()));
    }

    /// A stale measurement of a member that has long been down must not make a drifting clock look correct.
    #[test]
    fn stale_measurement_is_dropped_if_enough_others_remain() {
        let mut guard = ClockGuard::new(Micros(80_000));
        let mut env = FakeEnv { wall: 1_000_000, uptime: 1_000_000, floors: Vec::new() };
        for peer in [2, 3] {
            guard.measured(NodeId(peer), Micros(1_000_000), env.now(), &env);
        }
        env.advance(98_000_000);
        let behind = Timestamp::from_micros(env.wall - 70_000);
        guard.measured(NodeId(2), Micros(env.uptime), behind, &env);
        assert_eq!(guard.ahead_us(), 0);
        guard.drop_stale_measurements(2, Micros(env.uptime));
        assert_eq!(guard.ahead_us(), 70_000);
        env.advance(98_000_000);
        guard.drop_stale_measurements(2, Micros(env.uptime));
        assert!(guard.has_measured(2), "a stale measurement is kept if too few others remain");
    }

    #[test]
    fn measurements_are_dropped_one_by_one_as_they_age() {
        let mut guard = ClockGuard::new(Micros(80_000));
        let mut env = FakeEnv { wall: 1_000_000, uptime: 1_000_000, floors: Vec::new() };
        for peer in 2..10 {
            guard.measured(NodeId(peer), Micros(env.uptime), env.now(), &env);
            guard.drop_stale_measurements(2, Micros(env.uptime));
            let recent = (2..=peer).filter(|other| peer - other <= 2).map(NodeId);
            assert!(guard.offsets().keys().eq(recent), "{:?}", guard.offsets());
            env.advance(ClockGuard::MAX_MEASUREMENT_AGE.0 / 2);
        }
    }
}
