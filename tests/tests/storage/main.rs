//! Data on disk: durability, corruption, data directories and backups.

mod backup;
mod data_directory;
mod data_loss;
mod durability;
