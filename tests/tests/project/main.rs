//! The reference pages against the store.

mod commands;
mod manual;
