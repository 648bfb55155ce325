//! Released names of modules and items that have been renamed. Programs that use them keep compiling.
//!
//! The aliases are hidden from the documentation. A module that has any expands `released_names!` with its own path.

// Without `deprecated`, cargo-semver-checks reports a hidden path as removed.
macro_rules! hidden {
    ($($item:item)*) => {
        $(#[doc(hidden)] #[deprecated(note = "renamed; see src/aliases.rs")] #[allow(deprecated)] $item)*
    };
}

#[rustfmt::skip]
macro_rules! released_names {
    (crate) => { hidden! {
        pub use crate::core::{detector, env, message, record, ring, seen, shard, store, topology};
        pub use crate::node::{config, durability::recovery as recover, io::delivery, sync::{locks, queue}};
        pub mod clock { pub use crate::core::{clock::*, time::Timestamp}; }
        pub mod quorum { pub use crate::core::{quorum::*, ring::NodeSet}; }
        pub mod types { pub use crate::core::{time::Micros, types::*}; }
    } };
    (cli) => { hidden! {
        pub mod plot { pub use crate::cli::ring::svg::*; }
    } };
    (core) => { hidden! {
        pub mod exact { pub use crate::core::canonical::*; }
        pub mod seen { pub use crate::core::session::{*, SeenVersions as Seen}; }
    } };
    (core::env) => { hidden! {
        pub use self::Counter as Note;
    } };
    (core::message) => { hidden! {
        pub use self::RangeDiff as Compared;
        pub use self::SlotPull as Lack;
        pub use self::PulledPage as Part;
    } };
    (core::record) => { hidden! {
        pub use self::scan_position as place_of;
    } };
    (core::ring::plan) => { hidden! {
        pub use self::random_max_over_mean as random_most_over_mean;
    } };
    (core::shard) => { hidden! {
        pub use self::Lag as Behind;
        pub use self::LocalOutcome as Done;
        pub use self::LocalRequest as Local;
    } };
    (core::store) => { hidden! {
        pub use self::PageBudget as Room;
    } };
    (core::time) => { hidden! {
        pub use self::ClockError as ClockDoubt;
        pub use self::InvalidDeadline as NoDeadline;
    } };
    (journal) => { hidden! {
        pub use self::COMPACTION_STEP_BYTES as CLEANED_BYTES;
        pub use self::MaintenanceStep as Tidied;
        pub mod damage { pub use crate::journal::corruption::*; }
        #[cfg(feature = "server")] pub mod folder { pub use crate::journal::directory::{*, Directory as Folder}; }
    } };
    (journal::contract) => { hidden! {
        pub use self::check as keeps;
    } };
    (journal::format) => { hidden! {
        pub use self::ParsedHead as HeadSays;
        pub use self::is_metadata as is_state;
    } };
    (journal::log) => { hidden! {
        pub use self::exists as is_there;
    } };
    (log) => { hidden! {
        pub use self::NonBlockingWriter as Lines;
        pub use self::DroppedLines as Lost;
        pub use self::print_stderr as tell;
    } };
    (node) => { hidden! {
        pub use self::MAX_LOCAL_REQUESTS as MOST_LOCAL;
        pub use self::FastPathOutcome as Ran;
        pub use self::RingChanging as RingMoves;
        pub mod commit { pub use crate::node::durability::group_commit::*; }
        pub mod delivery { pub use crate::node::io::delivery::*; }
        pub mod locks { pub use crate::node::sync::locks::*; }
        pub mod pulse { pub use crate::node::pause::detector::{*, PauseDetector as Pulse}; }
        pub mod queue { pub use crate::node::sync::queue::*; }
        pub mod recover { pub use crate::node::durability::recovery::*; }
    } };
    (resp) => { hidden! {
        pub mod answer { pub use crate::resp::codec::reply_parser::{*, RespValue as Answer, ReplyParseError as NoAnswer}; }
        pub mod args { pub use crate::resp::codec::args::*; }
        pub mod client { pub use crate::resp::command::client::{*, ReplyMode as Replies}; }
        pub mod cluster { pub use crate::resp::command::cluster::{*, MAX_LISTED_KEYS as MOST_KEYS}; }
        pub mod docs { pub use crate::resp::table::introspection::*; }
        pub mod entry { pub use crate::resp::table::spec::{*, ClientSubcommand as ClientWord, ClusterSubcommand as ClusterWord, CommandSpec as Entry, SlowSubcommand as SlowWord, CommandId as Word}; }
        pub mod expiry { pub use crate::resp::ttl::{*, Expiry as Until}; }
        pub mod facet { pub use crate::resp::command::value_query::{*, ValueQuery as Facet}; }
        pub mod frame { pub use crate::resp::codec::frame::{*, CommandTooLarge as TooMuch, parse_truncated as beginning}; }
        pub mod http { pub use crate::resp::codec::http_guard::*; }
        pub mod inline { pub use crate::resp::codec::inline::*; }
        pub mod plain { pub use crate::resp::codec::fast_path::*; }
        pub mod refused { pub use crate::resp::table::unsupported::{*, UNSUPPORTED as REFUSED, UnsupportedGroup as Refused}; }
        pub mod reply { pub use crate::resp::codec::reply::*; }
        pub mod scan { pub use crate::resp::command::scan::*; }
        pub mod slow { pub use crate::resp::command::slowlog::*; }
    } };
    (resp::command) => { hidden! {
        pub use self::CommandQuery as CommandsAbout;
        pub use self::MAX_LISTED_RECORDS as MOST_LISTED;
    } };
    (resp::error) => { hidden! {
        pub use self::MAX_CLIENTS_REACHED as TOO_MANY;
        pub use self::args_excerpt as beginning;
        pub use self::excerpt as shown;
    } };
    (resp::table) => { hidden! {
        pub use self::Lookup as Found;
        pub use self::REDIS_VERSION as REDIS_LEVEL;
    } };
    (server) => { hidden! {
        pub use self::SocketlessNode as Alone;
        #[cfg(madsim)] pub use self::Directory as Folder;
        pub use self::NOT_A_MEMBER_YET as NO_PLACE_YET;
        pub use self::EmbeddedServer as Running;
        pub use self::DEFAULT_REPLICATION as USUAL_REPLICATION;
        pub use self::count_journal_files as files_in;
        pub use self::member_dirs as members_in;
        pub use self::sole_replica_slots as only_owner;
        pub mod places { pub use crate::server::config::connection_limits::{*, MIN_OPEN_FILES as FEWEST_FILES, ConnectionLimits as Places}; }
    } };
}

/// Methods, which forward to their current names.
#[rustfmt::skip]
mod methods {
    #[cfg(all(feature = "server", not(madsim)))]
    impl crate::client::Client { hidden! {
        pub async fn put_for(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: std::time::Duration) -> Result<(), crate::client::ClientError> { self.put_with_ttl(key, value, ttl).await }
    } }
    #[cfg(feature = "server")]
    impl crate::log::NonBlockingWriter { hidden! {
        pub fn lost(&self) -> crate::log::DroppedLines { self.dropped() }
        pub fn to(name: &str, output: impl std::io::Write + Send + 'static, tick: impl FnMut() + Send + 'static) -> std::io::Result<Self> { Self::spawn(name, output, tick) }
    } }
    impl crate::core::clock::ClockGuard { hidden! {
        pub fn forget_old(&mut self, peers: usize, uptime: crate::core::time::Micros) { self.drop_stale_measurements(peers, uptime) }
        pub fn judge(&self, peers: usize, clock: &crate::core::clock::HybridClock, env: &impl crate::core::env::Env) -> Result<(), crate::core::time::ClockError> { self.check_write(peers, clock, env) }
        pub fn judge_record(&self, issued: crate::core::time::Timestamp, env: &impl crate::core::env::Env) -> Result<(), crate::core::time::ClockError> { self.check_record(issued, env) }
        pub fn most(&self) -> crate::core::time::Micros { self.max_offset() }
    } }
    impl crate::core::message::Body { hidden! {
        pub fn rests_on_no_record(&self) -> bool { self.is_independent_of_records() }
    } }
    impl crate::core::quorum::Tally { hidden! {
        pub fn to_ask(&self, level: crate::core::quorum::Level, first: usize, silent: &std::collections::BTreeSet<crate::core::types::NodeId>) -> Vec<crate::core::types::NodeId> { self.select_replicas(level, first, silent) }
    } }
    impl crate::core::ring::Owners { hidden! {
        pub fn needed(&self) -> usize { self.pull_quorum() }
    } }
    impl crate::core::ring::Ring { hidden! {
        pub fn gave_up(&self, instance: u64) -> bool { self.is_join_cancelled(instance) }
    } }
    impl crate::core::ring::plan::PlanStep { hidden! {
        pub fn most_over_mean(&self) -> f64 { self.max_over_mean() }
    } }
    impl crate::core::shard::Lag { hidden! {
        pub fn and(self, other: Self) -> Self { self.combine(other) }
        pub fn is_nothing(&self) -> bool { self.is_caught_up() }
    } }
    impl crate::core::shard::Shard { hidden! {
        pub fn behind(&self, uptime: crate::core::time::Micros) -> crate::core::shard::Lag { self.lag(uptime) }
        pub fn expect(&self, inputs: &[crate::core::shard::Input]) { self.prefetch(inputs) }
        pub fn expect_local<'a>(&self, requests: impl Iterator<Item = &'a crate::core::shard::LocalRequest<'a>>) { self.prefetch_local(requests) }
        pub fn moving(&self) -> (usize, usize) { self.pending_transfers() }
    } }
    impl crate::core::store::PageBudget { hidden! {
        pub fn is_over(self) -> bool { self.is_exhausted() }
    } }
    impl crate::core::store::Store { hidden! {
        pub fn fetch<'a>(&self, keys: impl Iterator<Item = (crate::core::types::Slot, &'a [u8])>) { self.prefetch(keys) }
        pub fn mortal(&self) -> usize { self.expiring() }
        pub fn slots_that(&self, predicate: impl Fn(&crate::core::types::Slot) -> bool) -> Vec<crate::core::types::Slot> { self.slots_matching(predicate) }
    } }
    impl crate::core::time::Deadline { hidden! {
        pub const MOST_MS: u64 = Self::MAX_MS;
    } }
    impl crate::core::types::Limits { hidden! {
        pub const MOST: Self = Self::MAX;
    } }
    impl crate::node::durability::recovery::Recovered { hidden! {
        pub fn head_start(&self, emit: impl FnMut(crate::core::env::Entry)) { self.salvaged_entries(emit) }
    } }
    impl crate::node::io::delivery::Directory { hidden! {
        pub fn meet(&self, id: crate::core::types::NodeId, address: &str) -> bool { self.add_contact(id, address) }
    } }
    impl crate::node::pause::detector::PauseDetector { hidden! {
        pub fn look(&self, read: impl Fn() -> crate::node::pause::detector::Times, on_pause: impl FnOnce(crate::core::time::Micros)) -> crate::node::pause::detector::Times { self.check(read, on_pause) }
    } }
    impl crate::resp::table::spec::CommandSpec { hidden! {
        pub fn key_places(&self) -> (i64, i64, i64) { self.key_positions() }
        pub fn of<'a>(name: &[u8], following: impl Iterator<Item = &'a [u8]>) -> crate::resp::table::Lookup { Self::lookup(name, following) }
    } }
    impl<D: crate::journal::disk::Disk> crate::journal::log::Log<D> { hidden! {
        pub fn begins_behind(&self, batch: u64) -> bool { self.starts_after(batch) }
        pub fn clean(&mut self, take: impl FnMut(crate::core::env::Entry)) -> Result<Option<bool>, crate::journal::Error> { self.compact(take) }
        pub fn cleaned(&mut self, pending: &mut crate::journal::format::Pending) { self.finish_compaction(pending) }
        pub fn folder(&self) -> u64 { self.directory_id() }
        pub fn is_cleaning(&self) -> bool { self.is_compacting() }
        pub fn is_short_of_room(&self) -> bool { self.is_low_on_space() }
        pub fn tidy(&mut self, is_busy: bool, live: impl FnOnce() -> u64, are_held: impl FnMut(&[(&[u8], crate::core::record::Version)]) -> Vec<bool>, take: impl FnMut(crate::core::env::Entry)) -> Result<crate::journal::MaintenanceStep, crate::journal::Error> { self.maintain(is_busy, live, are_held, take) }
    } }
    impl<F: crate::journal::disk::DiskFile> crate::journal::scan::Scan<F> { hidden! {
        pub fn look_for_cuts(&mut self, segment_bytes: u64) { self.detect_truncation(segment_bytes) }
    } }
    impl<P: crate::node::Ports> crate::node::Node<P> { hidden! {
        pub fn append_again(&self, entries: impl IntoIterator<Item = crate::core::env::Entry>) -> usize { self.rewrite_live(entries) }
        pub fn behind(&self) -> crate::core::shard::Lag { self.lag() }
        pub fn cut(&self, peer: crate::core::types::NodeId, is_down: bool) { self.set_link_down(peer, is_down) }
        pub fn give_up(&self, batch: &mut crate::node::Batch, requests: &std::ops::RangeInclusive<crate::core::types::RequestId>) { self.cancel_requests(batch, requests) }
        pub fn give_up_if_stuck(&self) { self.time_out_if_stalled() }
        pub fn is_let_go(&self) -> bool { self.is_removal_confirmed() }
        pub fn live(&self) -> u64 { self.live_bytes() }
        pub fn look(&self) -> crate::node::Era { self.check_for_pause() }
    } }
}
