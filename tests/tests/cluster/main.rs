//! Clusters of real processes: replication, membership changes and faults.

mod addresses;
mod clock_skew;
mod concurrent_changes;
mod conditional;
mod consistency_levels;
mod defaults;
mod deletes;
mod expiry;
mod founders;
mod kill;
mod membership;
mod membership_changes;
mod pause;
mod pipelines;
mod rejoin;
mod scan;
mod zones;
