//! The choices that hold for an entire run. Each is dealt from a deck of its own, so a short sweep has all, in any combination.

use harness::policy::plans::{Layout, Purpose, RoleOptions};

use super::{draws::deal, settings::ProgramSettings};

/// The sizes of the runs of consecutive seeds, as multiples of the budget. A cheap run comes first.
pub(super) const SIZES: [u64; 4] = [1, 2, 1, 4];

/// More clients than the common pools of ten connections have.
const MANY_CLIENTS: u32 = 16;

/// The way in which requests follow each other.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Load {
    Thin,
    /// Requests are in flight when a node fails, and while it catches up.
    Dense,
    /// All clients send at once.
    Bursts,
    /// Each request of one slow client spans several requests of the others.
    Overlaps,
}

/// The servers whose threads stall at places that the seed draws.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Stalled {
    None,
    One,
    All,
}

pub(super) struct Style {
    pub(super) load: Load,
    pub(super) clients: u32,
    pub(super) has_hot_values: bool,
    /// Whether outages begin at planned times.
    pub(super) has_outages: bool,
    /// Whether the rounds of an aimed run reset connections too. A client that one reset breaks would hide all other bugs.
    pub(super) has_resets: bool,
    pub(super) stalled: Stalled,
    pub(super) size: u64,
    /// Whether a disturbance may outlast a round. Only the largest runs have those, so that a simple bug shows in a short run first.
    pub(super) may_be_long: bool,
    /// Whether a round lasts until the cluster is quiet again, and not only until it serves.
    pub(super) awaits_quiet: bool,
    /// Whether the faults heal soon after the first, so that nothing repairs its damage before the checks.
    pub(super) ends_early: bool,
    /// Whether the run has nothing to vary, as one without faults or a script's.
    pub(super) is_calm: bool,
    /// Whether a role has replicas, whose bugs need a chain of outages.
    pub(super) is_replicated: bool,
}

impl Style {
    pub(super) fn deal(
        settings: &ProgramSettings,
        seed: u64,
        round: u32,
        layout: &Layout<'_>,
    ) -> Self {
        let is_aimed = round > 0;
        let is_calm = settings.is_fault_free || !layout.hosts_for(Purpose::Script).is_empty();
        let is_replicated = layout.tested_roles().iter().any(|nodes| nodes.len() > 1);
        let has_client_hosts =
            layout.role_of(layout.entry_hosts().start).is_some_and(RoleOptions::is_client);

        let position = if is_calm { 0 } else { seed };
        let purpose = |name: &str| format!("{name} {round}");

        let can_overlap = layout.clients().len() > 1 && settings.clients > 1;
        let loads = loads(is_aimed, is_replicated, can_overlap);

        // A client program is a host of its own, so their number is that of the cluster.
        let usual = settings.clients;
        let clients = if settings.steering.varies_clients && !has_client_hosts {
            deal(&[usual, usual, MANY_CLIENTS, usual, 2 * usual], &purpose("clients"), position)
        } else {
            usual
        };

        let outages: &[bool] = match (is_aimed, is_replicated) {
            (true, _) => &[false],
            (false, true) => &[true, true, false, true, true],
            (false, false) => &[true, true, false],
        };
        let stalled: &[Stalled] = if is_aimed {
            &[Stalled::None]
        } else {
            &[Stalled::None, Stalled::One, Stalled::All, Stalled::None, Stalled::All]
        };

        let size = SIZES[(position % SIZES.len() as u64) as usize];
        let mut endings = [false; 8];
        endings[6] = is_aimed && settings.steering.varies_duration;

        Self {
            load: deal(loads, &purpose("load"), position),
            clients,
            has_hot_values: deal(&[false, true], &purpose("values"), position),
            has_outages: deal(outages, &purpose("outages"), position),
            has_resets: deal(&[true, false], &purpose("resets"), position),
            stalled: deal(stalled, &purpose("stalls"), position),
            size,
            may_be_long: SIZES.iter().max() == Some(&size),
            awaits_quiet: deal(&[false, false, false, false, true], &purpose("quiet"), position),
            ends_early: deal(&endings, &purpose("ending"), position),
            is_calm,
            is_replicated,
        }
    }
}

/// Returns the deck of loads. Those of an aimed run are light, because its faults bring their own requests.
fn loads(is_aimed: bool, is_replicated: bool, can_overlap: bool) -> &'static [Load] {
    use Load::{Bursts, Dense, Overlaps, Thin};

    match (is_aimed, is_replicated, can_overlap) {
        (true, ..) => &[Thin, Bursts],
        (false, true, false) => &[Thin, Thin, Bursts, Thin, Dense, Thin, Bursts, Dense],
        (false, true, true) => &[Thin, Thin, Bursts, Thin, Dense, Thin, Overlaps, Dense],
        (false, false, false) => &[Thin, Dense, Bursts, Bursts],
        (false, false, true) => &[Thin, Overlaps, Bursts, Dense, Overlaps],
    }
}
